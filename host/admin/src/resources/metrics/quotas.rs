//! Metrics of the prefixes that have a quota. One quota can cover any number of them, so only some are reported.

use super::Scrape;
use crate::AdminState;
use headwater_metadata::State;
use headwater_metadata::tenant::Resource;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Each has up to 8 series.
const MAX_PREFIXES: usize = 100;

/// What this node has counted for a prefix.
#[derive(Clone, Copy, Default)]
struct Traffic {
    appended: u64,
    read: u64,
    readers: u64,
}

struct Row {
    /// With a trailing slash.
    prefix: String,
    /// The use and the limit of each resource.
    resources: [(Resource, u64, Option<u64>); 3],
    traffic: Traffic,
}

pub async fn collect(scrape: &mut Scrape, state: &AdminState) {
    let (view, streams) = (state.metadata.view(), state.streams.load_full());
    let has_quotas = view.quotas().next().is_some();
    let select = move || {
        let totals = streams.map(|streams| streams.account_totals()).unwrap_or_default();
        let traffic = totals.iter().map(|it| {
            (
                &*it.prefix,
                Traffic { appended: it.appended_bytes, read: it.read_bytes, readers: it.live_readers },
            )
        });
        fullest(&view, &traffic.collect())
    };
    // The selection visits every prefix.
    let (count, rows) = if has_quotas { state.env.blocking(select).await } else { (0, Vec::new()) };
    report(scrape, count, &rows);
}

/// Counts the prefixes with a quota, and selects those nearest a limit.
fn fullest(state: &State, traffic: &BTreeMap<&str, Traffic>) -> (u64, Vec<Row>) {
    let (mut count, mut selected) = (0, BTreeMap::new());
    for (prefix, quota) in state.limited_prefixes() {
        let (usage, traffic) = (state.usage(prefix), traffic.get(prefix).copied().unwrap_or_default());
        let resources = [
            (Resource::Streams, usage.streams, quota.streams),
            (Resource::Bytes, usage.bytes, quota.bytes),
            (Resource::LiveReaders, traffic.readers, quota.live_readers),
        ];
        // A limit of 0 blocks a prefix on purpose, so it does not count as near.
        let shares = resources.map(|(_, used, limit)| (u128::from(used) << 64).checked_div(limit?.into()));
        selected.insert((Reverse(shares.into_iter().max()), prefix), (resources, traffic));
        if selected.len() > MAX_PREFIXES {
            selected.pop_last();
        }
        count += 1;
    }
    let rows = selected.into_iter().map(|((_, prefix), (resources, traffic))| Row {
        prefix: format!("{prefix}/"),
        resources,
        traffic,
    });
    (count, rows.collect())
}

fn report(scrape: &mut Scrape, count: u64, rows: &[Row]) {
    let help = "Prefixes with a quota. The other quota metrics cover the 100 that are nearest a limit.";
    scrape.gauge("headwater_quota_prefixes", help).set(count);
    let resources = rows.iter().flat_map(|row| {
        row.resources.map(|(resource, used, limit)| {
            ([("prefix", row.prefix.as_str()), ("resource", resource.as_str())], used, limit)
        })
    });
    let help = "Streams and retained bytes of a prefix in the cluster, and its live readers on this node.";
    let mut series = scrape.gauge("headwater_quota_usage", help);
    resources.clone().for_each(|(labels, used, _)| series.add(&labels, used));
    let mut series = scrape.gauge("headwater_quota_limit", "The limits that the quota of a prefix sets.");
    for (labels, _, limit) in resources {
        limit.into_iter().for_each(|limit| series.add(&labels, limit));
    }
    let help = "Bytes that this node accepted for a prefix in appends and creates.";
    let mut series = scrape.counter("headwater_quota_appended_bytes_total", help);
    rows.iter().for_each(|row| series.add(&[("prefix", &row.prefix)], row.traffic.appended));
    let help = "Bytes of a prefix that this node sent to readers.";
    let mut series = scrape.counter("headwater_quota_read_bytes_total", help);
    rows.iter().for_each(|row| series.add(&[("prefix", &row.prefix)], row.traffic.read));
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::tenant::Quota;
    use headwater_metadata::testing::{Cluster, session};
    use headwater_metadata::{Command, Entry, Outcome, version};

    #[test]
    fn only_the_prefixes_nearest_a_limit_are_reported() {
        let mut cluster = Cluster::default();
        cluster.register(session(1, 10));
        cluster.apply(Entry::Upgrade(version::LATEST));
        // All have 5 readers, so the later ones are nearer their limit. The last is blocked.
        let prefixes = Vec::from_iter((0..=150).map(|number| format!("/t/{number}")));
        for (prefix, limit) in prefixes.iter().zip((0..=150).rev()) {
            let quota = Some(Quota::new(None, None, Some(limit)));
            let command = Command::SetQuota { prefix: prefix.clone(), each: false, quota };
            assert!(matches!(cluster.propose(session(1, 10), command), Outcome::Applied(_)));
        }
        let traffic = prefixes.iter().map(|it| (it.as_str(), Traffic { appended: 7, read: 9, readers: 5 }));
        let (count, rows) = fullest(&cluster.state, &traffic.collect());
        assert!(rows.iter().map(|row| row.prefix.clone()).eq((50..150).rev().map(|it| format!("/t/{it}/"))));

        let mut scrape = Scrape::default();
        report(&mut scrape, count, &rows[..1]);
        let expected = [
            "headwater_quota_prefixes 151",
            r#"headwater_quota_usage{prefix="/t/149/",resource="streams"} 0"#,
            r#"headwater_quota_usage{prefix="/t/149/",resource="bytes"} 0"#,
            r#"headwater_quota_usage{prefix="/t/149/",resource="live_readers"} 5"#,
            r#"headwater_quota_limit{prefix="/t/149/",resource="live_readers"} 1"#,
            r#"headwater_quota_appended_bytes_total{prefix="/t/149/"} 7"#,
            r#"headwater_quota_read_bytes_total{prefix="/t/149/"} 9"#,
        ];
        assert_eq!(Vec::from_iter(scrape.into_text().lines().filter(|it| !it.starts_with('#'))), expected);
    }
}
