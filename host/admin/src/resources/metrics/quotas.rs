//! Metrics of the prefixes that have a quota. One quota can cover any number of them, so only some are reported.

use super::Scrape;
use crate::quota_scan::{Nearest, PrefixUse};

pub(crate) fn collect(scrape: &mut Scrape, Nearest { count, prefixes }: Nearest) {
    let rows = Vec::from_iter(prefixes.into_iter().map(|row| PrefixUse { prefix: row.prefix + "/", ..row }));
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
    use crate::quota_scan::Traffic;
    use headwater_node_metadata::tenant::Resource::{Bytes, LiveReaders, Streams};

    #[test]
    fn a_prefix_has_a_series_for_each_use_and_limit() {
        let row = PrefixUse {
            prefix: "/t/149".into(),
            resources: [(Streams, 0, None), (Bytes, 0, None), (LiveReaders, 5, Some(1))],
            traffic: Traffic { appended: 7, read: 9, readers: 5 },
        };
        let mut scrape = Scrape::default();
        collect(&mut scrape, Nearest { count: 151, prefixes: vec![row] });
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
