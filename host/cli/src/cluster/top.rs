//! `headwater top`.

use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{byte_size, cell, plural, sanitize};
use crate::output::{self, out, print_json, redraw, table};
use headwater_node_admin_api::top::{MAX_LIMIT, Top, TopQuery, TrafficRates, TrafficSum};
use headwater_node_env::Env;
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const DEFAULT_ROWS: usize = 10;
const FIGURES: [&str; 6] = ["APPENDS/S", "BYTES/S", "READS/S", "READ BYTES/S", "READERS", "FORWARDED"];

/// Arguments of `headwater top`.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct TopArgs {
    /// Count only the streams whose names start with this.
    #[arg(value_parser = crate::address::stream_path)]
    prefix: Option<String>,
    /// The most streams and the most prefixes to list [default: 10, or 100000 with --json].
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=MAX_LIMIT as i64))]
    limit: Option<u32>,
    /// Print once, also on a terminal.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

pub(crate) async fn run(args: TopArgs, env: &Env) -> anyhow::Result<()> {
    let client = args.admin.client(env.clone())?;
    let as_json = args.admin.json;
    let limit = args.limit.map_or(if as_json { MAX_LIMIT } else { DEFAULT_ROWS }, |limit| limit as usize);
    let prefix =
        args.prefix.map(|prefix| if prefix.starts_with('/') { prefix } else { format!("/{prefix}") });
    let path = format!("/admin/top?{}", TopQuery { prefix, limit: Some(limit) });
    if as_json {
        print_json(&client.get(&path).await?);
        return Ok(());
    }
    let mut screen = fetch(&client, &path).await?;
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if args.once || is_dumb || !output::is_terminal() {
        out!("{screen}");
        return Ok(());
    }
    loop {
        redraw(&screen);
        env.clock.sleep(REFRESH_INTERVAL).await;
        // The node may only be restarting.
        let retrying = |error| format!("{}; retrying", sanitize(&format!("{error:#}")));
        screen = fetch(&client, &path).await.unwrap_or_else(retrying);
    }
}

async fn fetch(client: &AdminClient, path: &str) -> anyhow::Result<String> {
    Ok(render(&decode(&client.get(path).await?)?))
}

fn render(top: &Top) -> String {
    let [appends, bytes, reads, read_bytes, readers, forwarded] =
        figures(top.total.rates, top.total.forwarded);
    let mut text = match top.total.streams {
        0 => "No stream has recent appends, reads or live readers.\n".to_owned(),
        count => format!(
            "{} ({} s average): appends/s {appends}, {bytes}/s, reads/s {reads}, {read_bytes}/s, \
             readers {readers}, forwarded {forwarded}\n",
            plural(count, "active stream"),
            top.window_seconds,
        ),
    };
    if !top.missing_nodes.is_empty() {
        let nodes = cell(&top.missing_nodes);
        text += &format!("Incomplete: no report from node {nodes} (down, or run with --no-traffic-stats).\n");
    }

    let sum = |total: &TrafficSum| {
        let mut cells = figures(total.rates, total.forwarded).to_vec();
        cells.push(total.streams.to_string());
        cells
    };
    // Names come last, so that a long one does not push the figures off the screen.
    let mut section = |heading: &[&str], rows: Vec<Vec<String>>| {
        if !rows.is_empty() {
            text += &format!("\n{}", table::render(&[&FIGURES[..], heading].concat(), &rows));
        }
    };

    let nodes = top.nodes.iter().filter(|_| top.total.streams > 0);
    section(&["STREAMS", "NODE"], nodes.map(|it| [sum(&it.total), vec![cell(it.id)]].concat()).collect());
    let prefixes =
        top.prefixes.iter().map(|it| [sum(&it.total), vec![cell(&it.owners), cell(&it.prefix)]].concat());
    section(&["STREAMS", "OWNERS", "PREFIX"], prefixes.collect());
    let streams = top.streams.iter().map(|it| {
        let via = Vec::from_iter(it.via.iter().map(|via| via.node));
        [figures(it.rates, it.forwarded).to_vec(), vec![cell(via), cell(it.owner), cell(&it.name)]].concat()
    });
    section(&["VIA", "OWNER", "STREAM"], streams.collect());

    text.trim_end().to_owned()
}

fn figures(rates: TrafficRates, forwarded: Option<f64>) -> [String; 6] {
    let requests = |rate: f64| format!("{:.*}", if rate < 10.0 { 2 } else { 0 }, rate);
    [
        requests(rates.appends),
        byte_size(rates.bytes.round() as u64),
        requests(rates.reads),
        byte_size(rates.read_bytes.round() as u64),
        format!("{:.0}", rates.readers),
        cell(forwarded.map(|share| format!("{:.0}%", share * 100.0))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_cannot_control_the_terminal() {
        let rates = json!({ "appends": 12.4, "bytes": 1536, "readers": 2, "reads": 0.5, "read_bytes": 2048 });
        let total = json!({ "streams": 1, "rates": rates, "forwarded": 0.25 });
        let top = json!({
            "time": 0, "window_seconds": 10, "total": total, "nodes": [], "missing_nodes": [3],
            "prefixes": [{ "prefix": "/a\n/", "owners": [1, 2], "total": total }],
            "streams": [{ "name": "/\u{1b}[2J", "rates": rates, "via": [{ "node": 2, "rates": rates }] }],
        });
        let expected = [
            "1 active stream (10 s average): appends/s 12, 1.5 KiB/s, reads/s 0.50, 2.0 KiB/s, readers 2, forwarded 25%",
            "Incomplete: no report from node 3 (down, or run with --no-traffic-stats).",
            "",
            "APPENDS/S  BYTES/S  READS/S  READ BYTES/S  READERS  FORWARDED  STREAMS  OWNERS  PREFIX",
            "12         1.5 KiB  0.50     2.0 KiB       2        25%        1        1,2     /a\u{fffd}/",
            "",
            "APPENDS/S  BYTES/S  READS/S  READ BYTES/S  READERS  FORWARDED  VIA  OWNER  STREAM",
            "12         1.5 KiB  0.50     2.0 KiB       2        -          2    -      /\u{fffd}[2J",
        ];
        assert_eq!(render(&serde_json::from_value(top).unwrap()), expected.join("\n"));
    }
}
