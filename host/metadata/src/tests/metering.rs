//! The totals of traffic.

use super::*;
use crate::metering::{Counts, KEEP_MS, Report};
use crate::tenant::Quota;

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

fn report(number: u64, at_ms: u64, prefixes: &[&str]) -> Command {
    let counts = Counts { appended_bytes: 3, read_bytes: 2, requests: 1 };
    let counts = prefixes.iter().map(|prefix| (Arc::from(*prefix), counts)).collect();
    Command::AddUsage(Report { number, from_ms: at_ms, to_ms: at_ms, counts })
}

fn requests(cluster: &Cluster, prefix: &str) -> Option<u64> {
    cluster.state.metered(prefix).map(|metered| metered.counts.requests)
}

#[test]
fn reports_need_version_23() {
    let outcome = Cluster::at_version(version::V22).propose(ONE, report(1, 0, &["/t"]));
    assert_eq!(rejected(outcome), Rejection::NeedsVersion(version::V23));
}

#[test]
fn a_report_counts_once_even_if_a_later_session_repeats_it() {
    let mut cluster = Cluster::at_version(version::V23);
    applied(cluster.propose(ONE, report(1, 7, &["/t"])));
    redundant(cluster.propose(ONE, report(1, 7, &["/t"])));

    applied(cluster.register(registration(1, 200)));
    redundant(cluster.propose(session(1, 200), report(1, 7, &["/t"])));
    applied(cluster.propose(session(1, 200), report(2, 9, &["/t"])));
    applied(cluster.register(registration(2, 100)));
    applied(cluster.propose(session(2, 100), report(1, 5, &["/t"])));

    let metered = cluster.state.metered("/t").unwrap();
    assert_eq!(metered.counts, Counts { appended_bytes: 9, read_bytes: 6, requests: 3 });
    assert_eq!(metered.since_ms, 7);
}

#[test]
fn only_the_totals_of_a_prefix_that_is_no_longer_in_use_are_dropped() {
    let mut cluster = Cluster::at_version(version::V23);
    let quota = Some(Quota::new(Some(9), None, None));
    applied(cluster.propose(ONE, Command::SetQuota { prefix: "/t".into(), each: true, quota }));
    applied(cluster.propose(ONE, Command::SetQuota { prefix: "/own".into(), each: false, quota }));
    cluster.create(ONE, "/t/idle/s");

    // More than one report examines.
    let gone = Vec::from_iter((0..100).map(|number| format!("/t/gone{number}")));
    let gone = Vec::from_iter(gone.iter().map(String::as_str));
    applied(cluster.propose(ONE, report(1, 0, &[&gone[..], &["/own", "/t/idle", "/t/recent"]].concat())));
    applied(cluster.propose(ONE, report(2, KEEP_MS, &["/t/recent"])));
    assert!(gone.iter().all(|prefix| requests(&cluster, prefix) == Some(1)));

    for number in 3..6 {
        applied(cluster.propose(ONE, report(number, KEEP_MS + 1, &[])));
    }
    assert_eq!(cluster.state.metered.len(), 3);
    assert_eq!(
        ["/own", "/t/idle", "/t/recent"].map(|it| requests(&cluster, it)),
        [Some(1), Some(1), Some(2)]
    );
}

#[test]
fn each_segment_with_streams_or_totals_is_listed_once_from_any_page() {
    let mut cluster = Cluster::at_version(version::V23);
    for name in ["/t/a", "/t/a-b/1", "/t/a/1", "/t/c/1", "/t/e", "/u/a"] {
        cluster.create(ONE, name);
    }
    let metered = [
        "",
        "/t",
        "/t/a",
        "/t/a-c",
        "/t/b",
        "/t/b/x",
        "/t/c",
        "/t/c-d",
        "/t/d/deep",
        "/t/e",
        "/t/z",
        "/tt/a",
    ];
    applied(cluster.propose(ONE, report(1, 0, &metered)));

    let all = Vec::from_iter(cluster.state.billed_segments("/t", ""));
    let expected = ["/t/a", "/t/a-b", "/t/a-c", "/t/b", "/t/c-d", "/t/c", "/t/d", "/t/e", "/t/z"];
    assert_eq!(Vec::from_iter(all.iter().map(|(segment, _)| &**segment)), expected);
    for (index, (_, first)) in all.iter().enumerate() {
        assert_eq!(Vec::from_iter(cluster.state.billed_segments("/t", first)), all[index..]);
    }

    // The page's first stream was deleted after the previous page.
    let first = cluster.state.billed_segments("/t", "/t/b/deleted").next();
    assert_eq!(first, Some(("/t/b".into(), "/t/b/".into())));
}
