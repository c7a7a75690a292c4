//! Equivalent spellings of names, before and after the upgrade to version 15.

use super::*;
use crate::version::V15;
use proptest::prelude::*;
use proptest::sample::select;

const ME: Session = Session { node: NodeId(1), epoch: Epoch(100) };

fn old_cluster() -> Cluster {
    let mut cluster = Cluster::default();
    applied(
        cluster.register(Register { info: NodeInfo { protocol: 2, ..info(1, 1) }, ..registration(1, 100) }),
    );
    cluster
}

impl Cluster {
    fn finalize_names(&mut self) {
        applied(self.entry(&Entry::Upgrade(V15)).remove(0));
    }

    fn create_with_data(&mut self, name: &str) -> Outcome {
        let body = Some(run(ME, self.index, 0, 10));
        self.propose(ME, Command::CreateStream(CreateStream { body, ..create(name) }))
    }

    fn subscribe_at(&mut self, root: &str, pattern: Option<&str>, links: &[&str], wake: &str) -> Outcome {
        let paths = links.iter().map(|&link| link.into()).collect();
        let new = NewSubscription {
            name: "s".into(),
            interest: Interest {
                root: root.into(),
                pattern: pattern.map(Into::into),
                paths,
                never: Some(wake.into()),
            },
            delivery: Delivery::WakeStream(wake.into()),
            lease_ms: 1_000,
            description: None,
            origin: Origin::Node(ME.node),
            tails: vec![],
            now_ms: 1,
        };
        self.propose(ME, Command::Subscribe(Subscribe::Create(new)))
    }

    fn followed_at(&self, root: &str) -> Vec<&str> {
        let subscription = self.state.subscription_by_name(root, "s").unwrap();
        self.state.followed(&subscription.interest).map(|stream| &*stream.name).collect()
    }
}

#[test]
fn equivalent_creates_make_one_stream() {
    let mut cluster = old_cluster();
    cluster.finalize_names();
    let id = cluster.create(ME, "/ü");
    assert_eq!(&*cluster.stream(id).name, "/%C3%BC");
    assert_eq!(redundant(cluster.propose(ME, Command::CreateStream(create("/%c3%bc")))), Answer::Stream(id));
}

#[test]
fn resolves_exact_then_canonical_then_oldest() {
    let mut cluster = old_cluster();
    let names = ["/ü", "/%c3%bc", "/%C3%BC"];
    let ids = names.map(|name| cluster.create(ME, name));
    assert_eq!(cluster.state.resolve("/%C3%bc"), None);
    cluster.finalize_names();
    assert_eq!(names.map(|name| cluster.state.resolve(name)), ids.map(Some));
    for id in [ids[2], ids[0], ids[1]] {
        assert_eq!(cluster.state.resolve("/%C3%bc"), Some(id));
        applied(cluster.delete(ME, id, 0));
    }
    assert_eq!(cluster.state.resolve("/%C3%bc"), None);
}

#[test]
fn a_prefix_pages_through_every_spelling() {
    let mut cluster = old_cluster();
    let names = ["/%61%C3%BC/3", "/a%C3%BC/%7e", "/a%C3%BC/2", "/a%c3%bc/2", "/aü/1"];
    for name in names.into_iter().chain(["/aö", "/b"]) {
        cluster.create(ME, name);
    }
    assert_eq!(cluster.state.streams_by_name(None, "/aü").count(), 1);
    cluster.finalize_names();
    for prefix in ["/aü", "/a%c3%bc/", "/a%C3%BC"] {
        let next = |after| cluster.state.streams_by_name(after, prefix).next().map(|stream| &*stream.name);
        let listed: Vec<_> = std::iter::successors(next(None), |last| next(Some(*last))).collect();
        assert_eq!(listed, names, "{prefix}");
    }
}

#[test]
fn upgraded_patterns_skip_existing_data() {
    let mut cluster = old_cluster();
    applied(cluster.subscribe_at("/", Some("ü/*"), &[], "ü/wake"));
    applied(cluster.create_with_data("/%c3%bc/old"));
    assert!(cluster.followed_at("/").is_empty());
    cluster.finalize_names();
    applied(cluster.create_with_data("/ü/new"));
    applied(cluster.create_with_data("/ü/wake"));
    assert_eq!(cluster.followed_at("/"), ["/%C3%BC/new", "/%c3%bc/old"]);
    assert!(cluster.state.unread(SubscriptionId(1)).map(|stream| &*stream.name).eq(["/%C3%BC/new"]));
    redundant(cluster.subscribe_at("/", Some("ü/*"), &[], "ü/wake"));
}

#[test]
fn equivalent_roots_keep_their_own_streams() {
    let mut cluster = old_cluster();
    let ids = ["/ü/", "/%C3%BC/"].map(|root| {
        applied(cluster.subscribe_at(root, Some("*"), &[], "wake"));
        cluster.create(ME, &format!("{root}a"))
    });
    cluster.finalize_names();
    assert_eq!(cluster.followed_at("/ü/"), ["/ü/a"]);
    assert_eq!(cluster.followed_at("/%C3%BC/"), ["/%C3%BC/a"]);
    applied(cluster.delete(ME, ids[0], 0));
    assert_eq!(cluster.followed_at("/ü/"), ["/%C3%BC/a"]);
}

#[test]
fn a_subscription_cannot_leave_its_root() {
    let mut cluster = old_cluster();
    cluster.create(ME, "/outside");
    applied(cluster.subscribe_at("/old/", None, &["../outside"], "wake"));
    cluster.finalize_names();
    assert!(cluster.followed_at("/old/").is_empty());
    for (pattern, link, wake) in [("../*", "a", "w"), ("*", "%2e%2e/a", "w"), ("*", "a", "../w")] {
        let rejection = rejected(cluster.subscribe_at("/new/", Some(pattern), &[link], wake));
        assert!(rejection.to_string().contains("`..` segments"), "{rejection}");
    }
}

const ROOTS: &[&str] = &["/", "/a/", "/%61/", "/a/./", "/a/../"];
const PATHS: &[&str] = &["a", "%61", "a/a", "a/%61", "./a", "../a", "ü", "%c3%bc", "%", "%25", "a/.."];
const PATTERNS: &[&str] = &["**", "*", "%61/*", "*/%61", "ü", "%", "../*", "a/.."];

proptest! {
    #![proptest_config(properties::config())]

    /// `Cluster` compares the indexes with a full scan and with a restored snapshot after each step.
    #[test]
    fn workers_can_address_every_followed_stream(
        steps in prop::collection::vec((0..8, select(ROOTS), select(PATHS), select(PATHS), select(PATTERNS)), 40),
        upgrade_at in 0..30usize,
    ) {
        let mut cluster = old_cluster();
        for (step, (kind, root, path, wake, pattern)) in steps.into_iter().enumerate() {
            if step == upgrade_at {
                cluster.finalize_names();
            }
            let name = format!("{root}{path}");
            let subscription = cluster.state.subscription_by_name(root, "s").map(|it| it.id);
            match (kind, cluster.state.resolve(&name), subscription) {
                (0 | 1, Some(id), _) => cluster.delete(ME, id, 0),
                (2 | 3, _, None) => cluster.subscribe_at(root, Some(pattern), &[path], wake),
                (2, _, Some(subscription)) => {
                    let link = Subscribe::Link { subscription, paths: [path.into()].into(), tails: vec![] };
                    cluster.propose(ME, Command::Subscribe(link))
                }
                (3, _, Some(subscription)) => {
                    cluster.propose(ME, Command::Subscribe(Subscribe::Unlink { subscription, path: path.into() }))
                }
                _ => cluster.create_with_data(&name),
            };
            let state = &cluster.state;
            for interest in state.subscriptions().map(|it| &it.interest) {
                for stream in state.followed(interest) {
                    let path = state.worker_path(interest, &stream.name).unwrap();
                    prop_assert_eq!(state.resolve(&interest.name(&path)), Some(stream.id));
                }
            }
        }
    }
}
