//! Usage and quotas.

use super::*;
use crate::tenant::{Quota, QuotaExceeded, Resource};

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

fn set(prefix: &str, each: bool, streams: Option<u64>, bytes: Option<u64>) -> Command {
    Command::SetQuota { prefix: prefix.into(), each, quota: Some(Quota::new(streams, bytes, None)) }
}

fn refusal(cluster: &mut Cluster, request: CreateStream) -> (String, Resource, u64, u64) {
    match rejected(cluster.propose(ONE, Command::CreateStream(request))) {
        Rejection::QuotaExceeded(QuotaExceeded { prefix, resource, limit, usage }) => {
            (prefix, resource, limit, usage)
        }
        other => panic!("{other}"),
    }
}

fn usage(cluster: &Cluster, prefix: &str) -> (u64, u64) {
    let usage = cluster.state.usage(prefix);
    (usage.streams, usage.bytes)
}

#[test]
fn quotas_need_version_17() {
    let outcome = Cluster::at_version(version::V16).propose(ONE, set("", false, Some(1), None));
    assert_eq!(rejected(outcome), Rejection::NeedsVersion(version::V17));
}

#[test]
fn an_own_quota_replaces_that_for_each_segment_and_enclosing_ones_apply() {
    let mut cluster = Cluster::at_version(version::V17);
    for (prefix, each, streams) in [("/t", true, 1), ("/t/big", false, 9), ("/t", false, 4)] {
        applied(cluster.propose(ONE, set(prefix, each, Some(streams), None)));
    }
    for name in ["/t/a/1", "/t/ab", "/t/big/1", "/t/big/2", "/tt/1"] {
        cluster.create(ONE, name);
    }
    assert_eq!(refusal(&mut cluster, create("/t/c/1")), ("/t/".into(), Resource::Streams, 4, 4));
    applied(cluster.propose(ONE, Command::SetQuota { prefix: "/t".into(), each: false, quota: None }));
    for (name, prefix) in [("/t/a/2", "/t/a/"), ("/t/%61", "/t/a/"), ("/t/big/../ab/1", "/t/ab/")] {
        assert_eq!(refusal(&mut cluster, create(name)), (prefix.into(), Resource::Streams, 1, 1));
    }
    redundant(cluster.propose(ONE, Command::CreateStream(create("/t/a/1"))));
    let limited = cluster.state.limited_prefixes_from("", "").map(|it| (it.prefix, it.quota.streams));
    assert_eq!(Vec::from_iter(limited), [("/t/a", Some(1)), ("/t/ab", Some(1)), ("/t/big", Some(9))]);
}

#[test]
fn inherited_bytes_count_for_the_source_until_the_fork_is_gone() {
    let mut cluster = Cluster::at_version(version::V17);
    applied(cluster.propose(ONE, set("/a", false, Some(2), Some(30))));
    let source = cluster.opened(ONE, "/a/source");
    applied(cluster.commit_one(ONE, source, 1, run(ONE, 0, 0, 10)));
    let fork = Some(ForkOf { source, epoch: StreamEpoch(1), at: Position(10) });
    let first =
        cluster.create_as(ONE, CreateStream { fork, body: Some(run(ONE, 1, 10, 15)), ..create("/a/f") });
    assert_eq!(refusal(&mut cluster, CreateStream { fork, ..create("/a/g") }).1, Resource::Streams);
    assert_eq!(cluster.stream(source).forks, 1);

    // A commit is never rejected.
    applied(cluster.commit_one(ONE, source, 1, run(ONE, 2, 10, 50)));
    assert_eq!(usage(&cluster, "/a"), (2, 55));
    applied(cluster.propose(ONE, set("/a", false, None, Some(30))));
    assert_eq!(refusal(&mut cluster, create("/a/g")), ("/a/".into(), Resource::Bytes, 30, 55));

    applied(cluster.propose(ONE, Command::Trim { stream: source, start: Position(50) }));
    assert_eq!(usage(&cluster, "/a"), (2, 15));
    applied(cluster.delete(ONE, source, 1));
    assert_eq!((usage(&cluster, "/a/source"), usage(&cluster, "")), ((0, 10), (1, 15)));
    applied(cluster.delete(ONE, first, 0));
    assert_eq!(usage(&cluster, ""), (0, 0));
}

#[test]
fn each_segment_is_listed_once_from_any_page() {
    let mut cluster = Cluster::at_version(version::V17);
    for name in ["/t", "/t/a", "/t/a-b/1", "/t/a/1", "/t/a/2", "/t/a0", "/t/b/c/d", "/t/b/e", "/u/a"] {
        cluster.create(ONE, name);
    }
    let all = Vec::from_iter(cluster.state.segments("/t", ""));
    assert_eq!(Vec::from_iter(all.iter().map(|it| it.0)), ["/t/a", "/t/a-b", "/t/a0", "/t/b"]);
    for (index, (_, first)) in all.iter().enumerate() {
        assert_eq!(Vec::from_iter(cluster.state.segments("/t", first)), all[index..]);
    }
    assert_eq!([usage(&cluster, "/t/a").0, usage(&cluster, "/t").0], [3, 8]);
}
