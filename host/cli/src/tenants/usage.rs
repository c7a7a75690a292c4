//! `headwater usage`: the streams, retained bytes, quotas and traffic of each segment below a prefix.

use crate::any_api::{AnyApiFlags, Api};
use crate::client::decode;
use crate::output::format::{byte_size, cell};
use crate::output::{out, print_table};
use crate::paths;
use clap::Args;
use headwater_client::{Usage, UsagePage};
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::tenants::{MAX_LIMIT, UsageQuery};
use headwater_node_env::Env;
use std::time::{Duration, UNIX_EPOCH};

const COLUMNS: [&str; 7] =
    ["PREFIX", "STREAMS", "BYTES", "MAX STREAMS", "MAX BYTES", "MAX LIVE READERS", "FULL"];
const RATE_COLUMNS: [&str; 2] = ["MAX REQUESTS/S", "MAX BYTES/S"];
const TRAFFIC_COLUMNS: [&str; 4] = ["APPENDED", "READ", "REQUESTS", "SINCE"];

#[derive(Args)]
pub(crate) struct UsageArgs {
    /// Path prefix, such as /tenants/. Matches whole segments.
    #[arg(default_value = "/", value_parser = crate::address::stream_path)]
    prefix: String,
    /// Show only the prefix as a whole.
    #[arg(long)]
    total: bool,
    #[command(flatten)]
    api: AnyApiFlags,
}

pub(crate) async fn run(UsageArgs { prefix, total, api }: UsageArgs, env: Env) -> anyhow::Result<Exit> {
    let prefix = paths::stream(&prefix);
    let as_json = api.json();
    let api = api.connect(env)?;
    // Without a limit, a page is as long as a table can usefully be.
    let limit = if total { Some(0) } else { as_json.then_some(MAX_LIMIT) };
    let mut page = fetch(&api, &prefix, None, limit).await?;
    if !as_json {
        print(&page, total);
    } else if total {
        out!("{}", serde_json::to_string(&page.total)?);
    } else {
        while !page.segments.is_empty() {
            let lines: Result<Vec<_>, _> = page.segments.iter().map(serde_json::to_string).collect();
            out!("{}", lines?.join("\n"));
            let Some(next) = page.next.take() else { break };
            page = fetch(&api, &prefix, Some(next), limit).await?;
        }
    }
    note!("byte counts and totals may be up to {} s old", page.max_age_seconds);
    Ok(Exit::Done)
}

async fn fetch(
    api: &Api,
    prefix: &str,
    from: Option<String>,
    limit: Option<usize>,
) -> anyhow::Result<UsagePage> {
    match api {
        Api::Admin(client) => {
            let query = UsageQuery::new(prefix, from, limit);
            decode(&client.get(&format!("/admin/usage?{query}")).await?)
        }
        Api::Streams(client) => Ok(client.usage(prefix, from.as_deref()).await?),
    }
}

fn print(page: &UsagePage, only_total: bool) {
    let segments = if only_total { &[][..] } else { &page.segments };
    let all = || segments.iter().chain([&page.total]);
    let mut columns = COLUMNS.to_vec();
    let mut rows = Vec::from_iter(segments.iter().map(|usage| row(usage, "")));
    rows.push(row(&page.total, if only_total { "" } else { " (total)" }));

    let mut quotas = all().filter_map(|usage| usage.quota);
    if quotas.any(|quota| quota.request_rate.is_some() || quota.byte_rate.is_some()) {
        columns.extend(RATE_COLUMNS);
        rows.iter_mut().zip(all()).for_each(|(row, usage)| row.extend(rates(usage)));
    }
    if all().any(|usage| usage.requests.is_some()) {
        columns.extend(TRAFFIC_COLUMNS);
        rows.iter_mut().zip(all()).for_each(|(row, usage)| row.extend(traffic(usage)));
    }
    print_table(&columns, &rows);

    if all().any(|usage| usage.quota.is_some() && usage.requests.is_none()) {
        note!("traffic is metered from cluster version 23; see `headwater upgrade status`");
    }
    if page.next.is_some() && !only_total {
        note!("showing the first {} segments; --json prints all", segments.len());
    }
}

fn rates(usage: &Usage) -> [String; 2] {
    let quota = usage.quota.unwrap_or_default();
    [cell(quota.request_rate), cell(quota.byte_rate.map(byte_size))]
}

fn traffic(usage: &Usage) -> [String; 4] {
    let since =
        usage.since_ms.map(|ms| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms)));
    [
        cell(usage.appended_bytes.map(byte_size)),
        cell(usage.read_bytes.map(byte_size)),
        cell(usage.requests),
        cell(since.map(|since| since.to_string())),
    ]
}

fn row(usage: &Usage, suffix: &str) -> Vec<String> {
    let quota = usage.quota.unwrap_or_default();
    let limits = [("streams", usage.streams, quota.streams), ("bytes", usage.bytes, quota.bytes)];
    let full = limits.iter().filter(|(_, used, limit)| limit.is_some_and(|limit| *used >= limit));
    let full = Vec::from_iter(full.map(|(name, ..)| *name)).join(",");
    vec![
        paths::display(&usage.prefix) + suffix,
        usage.streams.to_string(),
        byte_size(usage.bytes),
        cell(quota.streams),
        cell(quota.bytes.map(byte_size)),
        cell(quota.live_readers),
        cell(Some(full).filter(|full| !full.is_empty())),
    ]
}
