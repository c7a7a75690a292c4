//! `headwater restore`: rebuilds a cluster from its store or from a backup.

use super::store::{open_source, persistent_url};
use crate::confirm::confirm;
use crate::nesting::{Overlap, spare_store};
use crate::output::format::{plural, sanitize};
use crate::output::{out, print_json};
use crate::{helm, store_owner};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_metadata::NodeId;
use headwater_node_protocol::time;
use headwater_node_restore::backup::Selection;
use headwater_node_restore::{Loss, Reporter, Restore, RestoreOptions, SURVIVOR_GRACE};
use headwater_node_server::{PeerTlsFlags, secret};
use serde_json::json;
use std::path::PathBuf;

/// Arguments of `headwater restore`.
#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Store of the lost cluster, or a backup. It becomes the store of the restored cluster.
    #[arg(long, env = "HEADWATER_STORE", hide_env_values = true, value_name = "URL")]
    store: String,
    /// The cluster's WAL store, if this machine reaches it under a different URL than the nodes did.
    #[arg(long, env = "HEADWATER_WAL_STORE", hide_env_values = true, value_name = "URL")]
    wal_store: Option<String>,
    /// Restore a backup's last state before this time, such as 2030-01-31T12:00:00Z, instead of its latest.
    /// `headwater verify` lists the states. A restore discards all the others, so restore a copy.
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    at: Option<u64>,
    /// Empty data directory for the first node.
    #[arg(long, env = "HEADWATER_DATA", value_name = "DIR")]
    data: PathBuf,
    /// ID of the first node. An earlier node's ID keeps its slots and labels.
    #[arg(long, env = "HEADWATER_NODE_ID", value_name = "N")]
    node_id: u64,
    /// File containing the cluster secret. Defaults to the secret in HEADWATER_CLUSTER_SECRET. Needed if
    /// any old node is still running.
    #[arg(long, env = "HEADWATER_CLUSTER_SECRET_FILE", value_name = "FILE", hide_env_values = true)]
    cluster_secret_file: Option<PathBuf>,
    #[command(flatten)]
    peer_tls: PeerTlsFlags,
    /// Restore even if WAL directories are missing. Their streams are marked as damaged.
    ///
    /// Also restore without a WAL store that is lost for good. The cluster loses its last seconds, and the command
    /// lists the streams that were open.
    #[arg(long)]
    allow_missing_wals: bool,
    /// The cluster went on after this store was copied. Leaves its WAL store alone, and accepts a copy whose WALs and
    /// metadata end at different times.
    #[arg(long)]
    older_copy: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Show what would be restored, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

fn timestamp(text: &str) -> Result<u64, &'static str> {
    time::parse(text).ok_or("expected an RFC 3339 time with a zone, such as 2030-01-31T12:00:00Z")
}

/// Runs the restore.
pub(crate) async fn run(args: RestoreArgs, env: Env) -> anyhow::Result<Exit> {
    let overlap = Overlap::find(&persistent_url(&args.store)?, &args.data);
    if let Some(overlap) = &overlap
        && overlap.is_in_folder()
    {
        anyhow::bail!(overlap.refusal());
    }

    let warning = overlap.as_ref().map(Overlap::warning);
    let result = restore(args, warning.as_deref(), env).await;
    result.map_err(|error| spare_store(error, overlap))
}

async fn restore(args: RestoreArgs, nested_store: Option<&str>, env: Env) -> anyhow::Result<Exit> {
    let secret = args.cluster_secret_file.as_deref().map(|file| secret::read(&env, file)).transpose()?;
    let secret = secret.or(secret::Variables::read().cluster);
    let node = NodeId(args.node_id);
    let options =
        RestoreOptions { data: args.data.clone(), node, secret: secret.unwrap_or_default().into_bytes() };

    let stores = open_source(&args.store, args.wal_store.as_deref(), &env).await?;
    let reporter = Reporter::new(&stores.main, |step| note!("{step}"));
    let progress = |step: &str| reporter.step(step);
    let url = persistent_url(&args.store)?;
    for warning in nested_store.into_iter().chain(store_owner::warning(&url).as_deref()) {
        note!("warning: {warning}");
    }

    let plan = Restore::plan(args.peer_tls.connector(&env)?, stores, options, args.at, &progress);
    let mut restore = reporter.during(Box::pin(plan)).await.map_err(helm::explain_plan_error)?;
    anyhow::ensure!(
        nested_store.is_none() || !restore.is_from_backup(),
        "cannot restore: the backup would become a store inside the data directory; set --data to a directory that \
         does not contain it"
    );
    if helm::is_in_chart() {
        helm::check_all_stopped(&restore).await?;
    }
    for damage in restore.missing_wals() {
        note!("the WAL directory {}", sanitize(&damage.to_string()));
    }
    if args.allow_missing_wals {
        restore.allow_missing_wals();
    }
    restore.check_missing_wals()?;
    if args.older_copy {
        restore.treat_as_older_copy();
    }

    let mut loss = restore.loss()?;
    let say = |line: &str| if args.json { note!("{line}") } else { out!("{line}") };
    let wal_stores = restore.idle_wal_stores().await?;
    describe(&restore, node, &say);
    for url in wal_stores {
        if let Some(warning) = store_owner::warning(&url) {
            note!("warning: {warning}");
        }
        say(&format!(
            "Restoring seals the WAL store {}, and stops any node that still uses it. If this store is a copy, \
             add --older-copy.",
            sanitize(&url)
        ));
    }
    describe_loss(&loss, &Loss::default(), &say);

    let state_ms = restore.selection().map(Selection::time_ms);
    let discarded_ms = restore.selection().map(Selection::discarded_ms).unwrap_or_default();
    describe_discarded(&discarded_ms, &say);

    if args.dry_run {
        say("Dry run: nothing was changed.");
    } else {
        if !args.yes {
            confirm(&env, "restore").await?;
        }
        let has_old_nodes = !restore.is_from_backup();
        let planned = std::mem::replace(&mut loss, reporter.during(Box::pin(restore.run(&progress))).await?);
        describe_loss(&loss, &planned, &say);
        if has_old_nodes {
            progress("waiting for any surviving nodes to stop");
            env.clock.sleep(SURVIVOR_GRACE).await;
        }
        say(&format!("Restored into {}. {}", args.data.display(), next_steps(node)));
    }

    if args.json {
        print_json(&json!({ "restored": !args.dry_run, "loss": loss,
        "state_ms": state_ms,
        "discarded_states_ms": discarded_ms,
        }));
    }
    Ok(Exit::Done)
}

fn next_steps(node: NodeId) -> String {
    if helm::is_in_chart() {
        return format!("Delete this Job and start the pods, as in {}.", helm::RESTORE_STEPS);
    }
    format!(
        "Start node {node} with `headwater serve`, using the same --store, --data and --node-id.\n\
         Then start the other nodes with empty data directories."
    )
}

fn describe(restore: &Restore, node: NodeId, say: &impl Fn(&str)) {
    let state = restore.state();
    let nodes: Vec<String> = state.nodes().map(|node| node.id.to_string()).collect();
    if let Some(selection) = restore.selection() {
        say(&format!("state          {}", time::format(selection.time_ms())));
    }
    say(&format!("log index      {}", state.index()));
    say(&format!("streams        {}", state.totals().total()));
    say(&format!("subscriptions  {}", state.subscription_count()));
    say(&format!("policies       {}", state.policies().count()));
    say(&format!("nodes          {}", nodes.join(", ")));
    if state.node(node).is_some_and(|node| node.draining || node.slots == 0) {
        say(&format!("Node {node} is drained or has no slots, so appends need another node."));
    }
    say(match restore.is_from_backup() {
        true => "Restoring turns this backup into the store of a new cluster.",
        false => "Restoring stops all old nodes permanently and invalidates their data directories.",
    });
}

fn describe_discarded(times_ms: &[u64], say: &impl Fn(&str)) {
    if times_ms.is_empty() {
        return;
    }
    for time_ms in times_ms {
        say(&format!("discards the state of {}", time::format(*time_ms)));
    }
    say(&format!(
        "Restoring permanently deletes {} of this backup. To lose none, restore a copy of the backup instead.",
        plural(times_ms.len() as u64, "other state")
    ));
}

/// Prints the part of `loss` that is not in `shown`.
fn describe_loss(loss: &Loss, shown: &Loss, say: &impl Fn(&str)) {
    for cause in loss.causes.difference(&shown.causes) {
        say(&format!("Giving up write-ahead logs: {}", sanitize(cause)));
    }
    if shown.causes.is_empty() && !loss.causes.is_empty() {
        say("Creates, deletes and first appends of the last 3 s may be lost, and cannot be listed.");
    }
    for name in loss.streams.difference(&shown.streams) {
        say(&format!("may have lost appends: {}", crate::paths::display(name)));
    }
}
