//! `headwater quota set`, `list` and `remove`.

use super::inheritance::parent;
use super::limit::{self, Kept, Limit};
use crate::address::stream_path;
use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{byte_size, cell};
use crate::output::{print_json, print_table};
use anyhow::bail;
use clap::{ArgGroup, Args, Subcommand};
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::tenants::{Quota, QuotaList, QuotaQuery, QuotaRequest, without_slash};
use headwater_node_env::Env;
use headwater_node_metadata::canonical_name;
use serde_json::Value;

const PATH: &str = "/admin/quotas";
const COLUMNS: [&str; 7] =
    ["PREFIX", "APPLIES TO", "STREAMS", "BYTES", "LIVE READERS", "REQUESTS/S", "BYTES/S"];

#[derive(Args)]
pub(crate) struct QuotaArgs {
    #[command(subcommand)]
    command: QuotaCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Subcommand)]
enum QuotaCommand {
    /// Set limits of a quota. Omitted ones are unchanged, and `none` lifts one. Existing data is never dropped.
    ///
    /// A new quota starts with the limits that the prefix had from its parent's --each.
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
    #[arg(long, value_name = "N", group = "limits", value_parser = limit::count)]
    streams: Option<Limit<u64>>,
    /// Maximum size of the retained data, for example 10GiB.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = limit::size)]
    bytes: Option<Limit<u64>>,
    /// Maximum number of live readers on each node.
    #[arg(long, value_name = "N", group = "limits", value_parser = limit::count)]
    live_readers: Option<Limit<u64>>,
    /// Maximum requests per second on each node, whichever credential they have.
    #[arg(long, value_name = "N", group = "limits", value_parser = limit::count)]
    request_rate: Option<Limit<u64>>,
    /// Maximum body bytes per second on each node, for example 1MiB.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = limit::size)]
    byte_rate: Option<Limit<u64>>,
}

pub(crate) async fn run(QuotaArgs { command, admin }: QuotaArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let (body, shown) = match command {
        QuotaCommand::Set(args) => set(&client, args).await?,
        QuotaCommand::List => {
            let body = client.get(PATH).await?;
            let shown = decode::<QuotaList>(&body)?.quotas;
            if shown.is_empty() {
                note!("no quotas are set");
            }
            (body, shown)
        }
        QuotaCommand::Remove(target) => (remove(&client, target).await?, Vec::new()),
    };

    if admin.json {
        print_json(&body);
    } else if !shown.is_empty() {
        let rows = Vec::from_iter(shown.iter().map(row));
        print_table(&COLUMNS, &rows);
    }
    Ok(Exit::Done)
}

/// Returns the response, and the quota unless its last limit was lifted.
async fn set(client: &AdminClient, args: SetArgs) -> anyhow::Result<(Value, Vec<Quota>)> {
    let all: QuotaList = decode(&client.get(PATH).await?)?;
    let prefix = format!("{}/", without_slash(&canonical_name(&args.target.prefix)));
    let find =
        |prefix: &str, each| all.quotas.iter().find(|quota| quota.prefix == prefix && quota.each == each);
    let own = find(&prefix, args.target.each);
    let inherited =
        if args.target.each { None } else { parent(&prefix).and_then(|parent| find(parent, true)) };
    let limits = own.or(inherited).map(|quota| quota.limits).unwrap_or_default();

    let mut kept = Kept::default();
    let mut request = QuotaRequest::default();
    request.streams = kept.merge("--streams", args.streams, limits.streams);
    request.bytes = kept.merge("--bytes", args.bytes, limits.bytes);
    request.live_readers = kept.merge("--live-readers", args.live_readers, limits.live_readers);
    request.request_rate = kept.merge("--request-rate", args.request_rate, limits.request_rate).map(Some);
    request.byte_rate = kept.merge("--byte-rate", args.byte_rate, limits.byte_rate).map(Some);
    if request == QuotaRequest::default() {
        if let Some(inherited) = inherited {
            bail!(
                "cannot lift every limit of {prefix}: without a quota of its own, it gets that of each segment of {}; \
                 give it one high limit instead, or run `headwater quota remove` to return to that quota",
                inherited.prefix
            );
        }
        return Ok((remove(client, args.target).await?, Vec::new()));
    }

    // The server keeps a rate that is omitted.
    request.request_rate = request.request_rate.or(limits.request_rate.map(|_| None));
    request.byte_rate = request.byte_rate.or(limits.byte_rate.map(|_| None));
    request.prefix = args.target.prefix;
    request.each = args.target.each;
    let body = client.submit(PATH, &request).await?;
    let origin = if own.is_none() { inherited } else { None };
    kept.print(origin.map(|quota| format!("the quota of each segment of {}", quota.prefix)));

    let quota: Quota = decode(&body)?;
    Ok((body, vec![quota]))
}

async fn remove(client: &AdminClient, Target { prefix, each }: Target) -> anyhow::Result<Value> {
    let query = QuotaQuery::new(prefix, each);
    let body = client.delete(&format!("{PATH}?{query}")).await?;
    note!("removed the quota of {}{}", if each { "each segment of " } else { "" }, cell(&query.prefix));
    Ok(body)
}

fn row(Quota { prefix, each, limits, .. }: &Quota) -> Vec<String> {
    let scope = if *each { "each segment" } else { "whole prefix" };
    vec![
        cell(prefix),
        scope.to_owned(),
        cell(limits.streams),
        cell(limits.bytes.map(byte_size)),
        cell(limits.live_readers),
        cell(limits.request_rate),
        cell(limits.byte_rate.map(byte_size)),
    ]
}
