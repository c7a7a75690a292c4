//! The defaults of new streams.

use super::*;
use crate::defaults::MAX_DEFAULTS;

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

fn set(prefix: &str, ttl: Option<u64>) -> Command {
    let retention = Retention { age: ttl, bytes: None };
    Command::SetDefaults {
        prefix: prefix.into(),
        defaults: Some(Defaults { ttl, retention, ..Defaults::default() }),
    }
}

fn remove(prefix: &str) -> Command {
    Command::SetDefaults { prefix: prefix.into(), defaults: None }
}

#[test]
fn defaults_need_version_16() {
    let outcome = Cluster::at_version(version::V15).propose(ONE, set("/", Some(1)));
    assert_eq!(rejected(outcome), Rejection::NeedsVersion(version::V16));
}

#[test]
fn the_longest_prefix_of_whole_segments_wins() {
    let mut cluster = Cluster::at_version(version::V16);
    for (prefix, ttl) in [("/", Some(1)), ("/a", Some(2)), ("/a/b/", Some(3)), ("/a/keep/", None)] {
        applied(cluster.propose(ONE, set(prefix, ttl)));
    }
    for (name, ttl) in [
        ("/ab", Some(1)),
        ("/a%2Fb/c", Some(1)),
        ("/a/b/../../c", Some(1)),
        ("/a", Some(2)),
        ("/a/b", Some(2)),
        ("/a/bc/d", Some(2)),
        ("/%61/b/c/d", Some(3)),
        ("/a/keep/c", None),
    ] {
        let id = cluster.create(ONE, name);
        assert_eq!(cluster.stream(id).expiry, ttl.map_or(Expiry::Never, Expiry::Ttl), "{name}");
        assert_eq!(cluster.state.retention(id).age, ttl, "{name}");
    }
}

#[test]
fn the_request_wins() {
    let mut cluster = Cluster::at_version(version::V16);
    applied(cluster.propose(ONE, set("/", Some(5))));
    let dated = cluster.create_as(ONE, CreateStream { expiry: Expiry::At(9), ..create("/dated") });
    assert_eq!((cluster.stream(dated).expiry, cluster.state.retention(dated).age), (Expiry::At(9), Some(5)));
    let retention = Retention { age: None, bytes: Some(7) };
    let sized = cluster.create_as(ONE, CreateStream { retention, ..create("/sized") });
    assert_eq!((cluster.stream(sized).expiry, cluster.state.retention(sized)), (Expiry::Ttl(5), retention));
}

#[test]
fn a_repeated_create_matches_however_the_defaults_change() {
    let mut cluster = Cluster::at_version(version::V16);
    let earlier = cluster.create(ONE, "/earlier");
    applied(cluster.propose(ONE, set("/", Some(5))));
    let defaulted = cluster.create(ONE, "/defaulted");
    let explicit = cluster.create_as(ONE, CreateStream { expiry: Expiry::Ttl(5), ..create("/explicit") });
    for change in [set("/", Some(6)), remove("/")] {
        applied(cluster.propose(ONE, change.clone()));
        redundant(cluster.propose(ONE, change));
        cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
        let mut repeat = |name| cluster.propose(ONE, Command::CreateStream(create(name)));
        assert_eq!(redundant(repeat("/earlier")), Answer::Stream(earlier));
        assert_eq!(redundant(repeat("/defaulted")), Answer::Stream(defaulted));
        assert_eq!(rejected(repeat("/explicit")), Rejection::NameTaken(explicit));
    }
    assert_eq!([earlier, defaulted].map(|id| cluster.stream(id).expiry), [Expiry::Never, Expiry::Ttl(5)]);
    applied(cluster.delete(ONE, defaulted, 0));
    assert!(cluster.state.default_ttls.is_empty());
}

#[test]
fn a_full_table_can_be_changed_but_not_extended() {
    let mut cluster = Cluster::at_version(version::V16);
    for number in 0..MAX_DEFAULTS {
        cluster.state.defaults.insert(format!("/{number}/"), Defaults::default());
    }
    assert!(matches!(rejected(cluster.propose(ONE, set("/new/", None))), Rejection::TooLarge(_)));
    applied(cluster.propose(ONE, set("/0/", Some(1))));
}
