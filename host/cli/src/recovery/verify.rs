//! `headwater verify`.

use super::store;
use crate::output::format::{byte_size, plural, sanitize};
use crate::output::{out, print_json};
use anyhow::{Result, ensure};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_protocol::time;
use headwater_node_restore::verify::{Report, verify};

/// Arguments of `headwater verify`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyArgs {
    /// A cluster's store or a backup: file:///path, or an s3://, az://, gs:// or postgres:// URL.
    #[arg(long, env = "HEADWATER_STORE", hide_env_values = true, value_name = "URL", value_parser = store::persistent_url)]
    store: String,
    /// The cluster's WAL store, if this machine reaches it under a different URL than the nodes do.
    #[arg(long, env = "HEADWATER_WAL_STORE", hide_env_values = true, value_name = "URL")]
    wal_store: Option<String>,
    /// Print JSON.
    #[arg(long, env = "HEADWATER_JSON", value_parser = headwater_node_server::input::switch)]
    json: bool,
}

/// Verifies a store. Fails if it is damaged.
pub(crate) async fn run(args: VerifyArgs, env: Env) -> Result<Exit> {
    let stores = store::open_source(&args.store, args.wal_store.as_deref(), &env).await?;
    let report = verify(&stores, &|message| note!("{message}")).await?;
    if args.json {
        print_json(&serde_json::to_value(&report)?);
    } else {
        print(&report);
    }
    ensure!(
        report.is_intact(),
        "found {} and {}",
        plural(report.damaged_objects.len() as u64, "damaged object"),
        plural(report.damaged_streams.len() as u64, "damaged stream")
    );
    Ok(Exit::Done)
}

fn print(report: &Report) {
    let subject = match report.states.last() {
        Some(latest) => format!("backup of {}", time::format(latest.time_ms)),
        None => format!("cluster at index {}", report.index),
    };
    out!(
        "{subject}: {}, {} ({}), {}",
        plural(report.streams, "stream"),
        plural(report.objects, "intact object"),
        byte_size(report.bytes),
        plural(report.wals, "write-ahead log")
    );
    for state in &report.states {
        let streams = state.streams.map_or("unreadable".to_owned(), |count| plural(count, "stream"));
        let damage = if state.is_intact { "" } else { ", damaged" };
        out!("state {}: {streams}{damage}", time::format(state.time_ms));
    }
    for damage in &report.damaged_objects {
        out!("damaged object {}: {}", damage.object, sanitize(&damage.reason));
    }
    for name in &report.damaged_streams {
        out!("damaged stream {}", crate::paths::display(name));
    }
    if report.is_intact() {
        out!("no damage found");
    }
}
