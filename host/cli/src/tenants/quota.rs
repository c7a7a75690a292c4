//! `headwater quota set`, `list` and `remove`.

use crate::address::stream_path;
use crate::client::{AdminFlags, decode};
use crate::output::format::{byte_size, cell};
use crate::output::{print_json, print_table};
use clap::{ArgGroup, Args, Subcommand};
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_api::tenants::{Quota, QuotaList, QuotaQuery, QuotaRequest};
use headwater_node_api::values::size;

const PATH: &str = "/admin/quotas";

#[derive(Args)]
pub struct QuotaArgs {
    #[command(subcommand)]
    command: QuotaCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Subcommand)]
enum QuotaCommand {
    /// Replace a quota. Limits that you omit are unlimited. Existing data is never dropped.
    Set(SetArgs),
    /// List the quotas. `headwater usage` shows how much of them is used.
    List,
    /// Remove a quota.
    Remove(Target),
}

#[derive(Args)]
struct Target {
    /// Path prefix, such as /tenants/. Matches whole segments.
    #[arg(value_parser = stream_path)]
    prefix: String,
    /// Select the quota that each segment below the prefix gets, unless it has its own.
    #[arg(long)]
    each: bool,
}

#[derive(Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
struct SetArgs {
    #[command(flatten)]
    target: Target,
    /// Maximum number of streams.
    #[arg(long, value_name = "N", group = "limits")]
    streams: Option<u64>,
    /// Maximum size of the retained data, for example 10GiB.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = size)]
    bytes: Option<u64>,
    /// Maximum number of live readers on each node.
    #[arg(long, value_name = "N", group = "limits")]
    live_readers: Option<u64>,
}

pub async fn run(QuotaArgs { command, admin }: QuotaArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let (body, shown) = match command {
        QuotaCommand::Set(SetArgs { target: Target { prefix, each }, streams, bytes, live_readers }) => {
            let mut request = QuotaRequest::default();
            (request.prefix, request.each) = (prefix, each);
            (request.streams, request.bytes, request.live_readers) = (streams, bytes, live_readers);
            let body = client.submit(PATH, &request).await?;
            let shown = vec![decode::<Quota>(&body)?];
            (body, shown)
        }
        QuotaCommand::List => {
            let body = client.get(PATH).await?;
            let shown = decode::<QuotaList>(&body)?.quotas;
            if shown.is_empty() {
                note!("no quotas are set");
            }
            (body, shown)
        }
        QuotaCommand::Remove(Target { prefix, each }) => {
            let query = QuotaQuery::new(prefix, each);
            let body = client.delete(&format!("{PATH}?{query}")).await?;
            note!(
                "removed the quota of {}{}",
                if each { "each segment of " } else { "" },
                cell(&query.prefix)
            );
            (body, Vec::new())
        }
    };

    if admin.json() {
        print_json(&body);
    } else if !shown.is_empty() {
        let rows = Vec::from_iter(shown.iter().map(row));
        print_table(&["PREFIX", "APPLIES TO", "STREAMS", "BYTES", "LIVE READERS"], &rows);
    }
    Ok(Exit::Done)
}

fn row(Quota { prefix, each, limits, .. }: &Quota) -> Vec<String> {
    let scope = if *each { "each segment" } else { "whole prefix" };
    vec![
        cell(prefix),
        scope.to_owned(),
        cell(limits.streams),
        cell(limits.bytes.map(byte_size)),
        cell(limits.live_readers),
    ]
}
