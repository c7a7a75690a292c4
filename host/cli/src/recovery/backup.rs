//! `headwater backup`.

use super::store;
use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{byte_size, plural, sanitize};
use crate::output::{out, print_json};
use crate::shutdown::stop_signal;
use crate::{nesting, new_store, store_owner};
use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use clap::Args;
use headwater_node_admin_api::{Exit, pins, values};
use headwater_node_env::Env;
use headwater_node_metadata::BackupRun;
use headwater_node_protocol::time;
use headwater_node_restore::backup::{self, Pin, Summary};
use headwater_node_store::Store;
use http::{Method, StatusCode};
use std::time::Duration;

/// Prefix of the store variables that apply only to the destination.
const DESTINATION_PREFIX: &str = "HEADWATER_BACKUP_";
const UNUSABLE: &str = "cannot use the destination";

/// Arguments of `headwater backup`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BackupArgs {
    /// Destination: file:///path, or an s3://, az://, gs:// or postgres:// URL. Must be empty or hold a backup
    /// of this cluster, and lie outside every cluster's store.
    ///
    /// If any HEADWATER_BACKUP_AWS_* variable is set, the destination uses those instead of AWS_*. The same
    /// applies to AZURE_* and GOOGLE_*.
    #[arg(long, value_name = "URL", value_parser = store::persistent_url)]
    to: String,
    /// Keep each state for this long after the next one, including the data that was erased since. 0s keeps only
    /// the latest. Defaults to 7d, or to the previous run's value if that is longer.
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    keep: Option<Duration>,
    /// The cluster's store, if this machine reaches it under a different URL than the nodes do.
    #[arg(long, value_name = "URL", value_parser = store::persistent_url)]
    store: Option<String>,
    /// The cluster's WAL store, if this machine reaches it under a different URL than the nodes do.
    #[arg(long, value_name = "URL", value_parser = store::persistent_url)]
    wal_store: Option<String>,
    #[command(flatten)]
    admin: AdminFlags,
}

/// A pin held through the admin API.
struct RemotePin {
    client: AdminClient,
    id: u64,
    env: Env,
    /// How far the cluster's clock is ahead of this machine's.
    clock_offset_ms: i64,
}

impl RemotePin {
    fn path(&self) -> String {
        format!("/admin/pins/{:016x}", self.id)
    }
}

impl Pin for RemotePin {
    fn id(&self) -> u64 {
        self.id
    }

    fn now_ms(&self) -> u64 {
        self.env.now_ms().saturating_add_signed(self.clock_offset_ms)
    }

    async fn renew(&self, run: Option<BackupRun>) -> Result<bool> {
        let mut path = self.path();
        if let Some(BackupRun { destination, number }) = run {
            path = format!("{path}?destination={destination}&run={number}");
        }
        match self.client.request(Method::POST, &path, Bytes::new()).await?.status {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            status => Err(anyhow!("the admin API returned {status}")),
        }
    }
}

/// Runs a backup.
pub(crate) async fn run(args: BackupArgs, env: Env) -> Result<Exit> {
    let client = args.admin.client(env.clone())?;
    let acquired = client.call(Method::POST, "/admin/pins", Bytes::new()).await;
    let acquired: pins::Pin = decode(&acquired.context("cannot start a backup")?)?;
    let pin = RemotePin {
        client,
        id: u64::from_str_radix(&acquired.id, 16).context("invalid pin id")?,
        env: env.clone(),
        clock_offset_ms: acquired
            .now_ms
            .and_then(|now_ms| now_ms.checked_signed_diff(env.now_ms()))
            .unwrap_or(0),
    };

    let progress = |message: &str| note!("{}", sanitize(message));
    let copy = async {
        let source_url = args.store.as_ref().unwrap_or(&acquired.store);
        let source = store::open_source(source_url, args.wal_store.as_deref(), &env)
            .await
            .context("cannot open the cluster's store (see --store)")?;
        if let Some(warning) = store_owner::backup_warning(source_url, &args.to) {
            note!("warning: {warning}");
        }
        let destination = open_destination(&args.to, &env).await.context(UNUSABLE)?;
        nesting::refuse_enclosed_source(&source.main, source_url, &destination).await.context(UNUSABLE)?;
        backup::create(&source, &destination, &pin, args.keep, &progress).await
    };
    let result = tokio::select! {
        result = copy => result,
        () = stop_signal() => Err(anyhow!("backup interrupted; rerun it to resume")),
    };

    if let Err(error) = pin.client.delete(&pin.path()).await {
        progress(&format!("cannot release the pin, which expires in about a minute: {error:#}"));
    }

    let summary = result?;
    if args.admin.json {
        print_json(&serde_json::to_value(summary)?);
    } else {
        note!("{}", describe_history(&summary));
        out!(
            "backed up {}: copied {} ({}), reused {}, pruned {}",
            plural(summary.streams, "stream"),
            plural(summary.copied_objects, "object"),
            byte_size(summary.copied_bytes),
            summary.reused_objects,
            summary.pruned_objects
        );
    }
    Ok(Exit::Done)
}

fn describe_history(summary: &Summary) -> String {
    let latest = time::format(summary.state_ms);
    if summary.keep_ms == 0 {
        return format!("the destination keeps only the state of {latest}");
    }
    format!(
        "the destination has the states from {} to {latest}, and keeps each for {} after the next",
        time::format(summary.oldest_state_ms),
        humantime::format_duration(Duration::from_millis(summary.keep_ms))
    )
}

async fn open_destination(url: &str, env: &Env) -> Result<Store> {
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let settings = destination_settings(variables.collect());
    nesting::refuse_enclosing_store(url, env, &settings).await?;
    new_store::refuse_commented_directory("--to", url)?;

    let destination = Store::open_with(url, env.clone(), settings)?;
    if new_store::is_commented_bucket(url) {
        new_store::refuse_empty_bucket("--to", url, &destination).await?;
    }
    Ok(destination)
}

/// The two sets are never merged, so that the source's session token is not sent to another endpoint.
fn destination_settings(mut variables: Vec<(String, String)>) -> Vec<(String, String)> {
    for provider in ["AWS_", "AZURE_", "GOOGLE_"] {
        let prefix = format!("{DESTINATION_PREFIX}{provider}");
        let own: Vec<_> = variables.extract_if(.., |(name, _)| name.starts_with(&prefix)).collect();
        if !own.is_empty() {
            variables.retain(|(name, _)| !name.to_ascii_uppercase().starts_with(provider));
        }
        variables
            .extend(own.into_iter().map(|(name, value)| (name[DESTINATION_PREFIX.len()..].into(), value)));
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_variables_replace_those_of_the_source() {
        let set =
            |names: &[&str]| Vec::from_iter(names.iter().map(|name| (name.to_string(), "x".to_owned())));
        let shared = set(&["AWS_SESSION_TOKEN", "HEADWATER_BACKUP_DIR"]);
        assert_eq!(destination_settings(shared.clone()), shared);
        let separate = set(&["AWS_SESSION_TOKEN", "HEADWATER_BACKUP_AWS_ENDPOINT"]);
        assert_eq!(destination_settings(separate), set(&["AWS_ENDPOINT"]));
        let mixed = set(&["AZURE_STORAGE_TOKEN", "GOOGLE_BEARER_TOKEN", "HEADWATER_BACKUP_AZURE_ENDPOINT"]);
        assert_eq!(destination_settings(mixed), set(&["GOOGLE_BEARER_TOKEN", "AZURE_ENDPOINT"]));
    }
}
