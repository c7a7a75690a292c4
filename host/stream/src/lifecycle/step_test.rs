//! Tests of the next step for each ownership state.

use super::*;
use headwater_node_metadata::*;
use std::collections::BTreeMap;

/// A state with nodes 1, 2 and 3 at epoch 100, and one stream.
struct Fixture {
    state: State,
    numbers: BTreeMap<Session, u64>,
    id: StreamId,
}

fn session(node: u64, epoch: u64) -> Session {
    Session { node: NodeId(node), epoch: Epoch(epoch) }
}

impl Fixture {
    fn new() -> Fixture {
        let mut fixture = Fixture { state: State::new(), numbers: BTreeMap::new(), id: StreamId(1) };
        (1..=3).for_each(|node| fixture.register(session(node, 100)));
        fixture.apply(
            1,
            100,
            Command::CreateStream(CreateStream {
                name: "/s".into(),
                content_type: "text/plain".into(),
                expiry: Expiry::Never,
                now_ms: 1,
                eof: false,
                body: None,
                fork: None,
                retention: Default::default(),
            }),
        );
        fixture
    }

    fn register(&mut self, session: Session) {
        let info = NodeInfo {
            address: "http://n".into(),
            slots: 1,
            labels: BTreeMap::new(),
            engine: Digest([0; 32]),
            protocol: 2,
            wal: WalFormat::Objects,
            lock: LockIdentity { boot: "b".into(), device: 1, inode: 1 },
            evict_after: std::time::Duration::from_secs(5),
        };
        let register = Register { session, nonce: 1, continues: None, info, added: Default::default() };
        let index = self.state.index() + 1;
        let outcomes = self.state.apply(index, &Entry::Register(register), &NativePlacement);
        assert!(matches!(outcomes[..], [Outcome::Applied(_)]), "{outcomes:?}");
    }

    fn apply(&mut self, node: u64, epoch: u64, command: Command) {
        let session = session(node, epoch);
        let number = self.numbers.entry(session).or_default();
        *number += 1;
        let batch = Batch { session, number: *number, at_ms: 0, commands: vec![command] };
        let index = self.state.index() + 1;
        let outcomes = self.state.apply(index, &Entry::Batch(batch), &NativePlacement);
        assert!(matches!(outcomes[..], [Outcome::Applied(_)]), "{outcomes:?}");
    }

    fn open(&mut self, node: u64) {
        self.apply(node, 100, Command::Open { stream: self.id, epoch: StreamEpoch(0) });
    }

    fn release(&mut self, node: u64) {
        let stream = self.id;
        let epoch = StreamEpoch(1);
        self.apply(node, 100, Command::Release { stream, epoch, end: Position(0), touched_ms: 1 });
    }

    fn transfer(&mut self, epoch: u64, target: u64) {
        let epoch = StreamEpoch(epoch);
        self.apply(3, 100, Command::Transfer { stream: self.id, epoch, target: NodeId(target) });
    }

    fn evict(&mut self, node: u64) {
        self.apply(3, 100, Command::Evict { session: session(node, 100), silent: false });
    }

    fn without_slots(&mut self, nodes: impl IntoIterator<Item = u64>) {
        for node in nodes.into_iter().map(NodeId) {
            self.apply(3, 100, Command::SetNode { node, slots: Some(0), labels: None, draining: None });
        }
    }

    fn activate(&mut self, component: &'static [u8]) {
        let name = "p".into();
        let version = "1".into();
        let needs = Needs::default();
        self.apply(3, 100, Command::PutPolicy { name, version, needs, component: component.into() });
        self.apply(3, 100, Command::ActivatePolicy { policy: sha256(component), after: None });
    }

    /// What nodes 1 and 2, at this epoch, do next.
    fn steps(&self, epoch: u64) -> [Step; 2] {
        let view = self.state.view();
        [1, 2].map(|node| next(&view, self.id, session(node, epoch)))
    }
}

#[test]
fn next_step_for_each_ownership_state() {
    let epoch = StreamEpoch;
    let moved = |node| Step::Moved(NodeId(node));
    let waits = Step::WaitForRecovery(session(1, 100));

    type Way = fn(&mut Fixture);
    let rows: Vec<(&str, Way, [Step; 2])> = vec![
        ("unplaced", |_| {}, [Step::Place, Step::Place]),
        ("placed", |f| f.apply(1, 100, Command::Place { stream: f.id }), [Step::Open(epoch(0)), moved(1)]),
        ("opened", |f| f.open(1), [Step::Load(epoch(1)), moved(1)]),
        (
            "closed",
            |f| {
                f.open(1);
                f.release(1);
            },
            [Step::Place, Step::Place],
        ),
        (
            "moving, still open",
            |f| {
                f.open(1);
                f.transfer(1, 2);
            },
            [Step::Load(epoch(1)), Step::WaitForTransfer],
        ),
        (
            "moved",
            |f| {
                f.open(1);
                f.transfer(1, 2);
                f.release(1);
            },
            [moved(2), Step::Open(epoch(1))],
        ),
        (
            "its owner was evicted",
            |f| {
                f.open(1);
                f.evict(1);
            },
            [waits, waits],
        ),
        (
            "moving, its owner was evicted",
            |f| {
                f.open(1);
                f.transfer(1, 2);
                f.evict(1);
            },
            [moved(2), waits],
        ),
        (
            "closed, and node 2 drains",
            |f| {
                f.open(1);
                f.release(1);
                let node = NodeId(2);
                f.apply(3, 100, Command::SetNode { node, slots: None, labels: None, draining: Some(true) });
            },
            [Step::Place, Step::Place],
        ),
        (
            "closed, and node 2 has no slots",
            |f| {
                f.open(2);
                f.release(2);
                f.without_slots([2]);
            },
            [Step::Place, Step::Place],
        ),
        (
            "closed, and only node 1 has slots",
            |f| {
                f.open(2);
                f.release(2);
                f.without_slots(2..=3);
            },
            [Step::Open(epoch(1)), Step::Place],
        ),
        (
            "closed, and no node has slots",
            |f| {
                f.open(2);
                f.release(2);
                f.without_slots(1..=3);
            },
            [Step::Open(epoch(1)), Step::Open(epoch(1))],
        ),
        (
            "closed, and a policy decides",
            |f| {
                f.open(1);
                f.release(1);
                f.activate(b"another");
            },
            [Step::Place, Step::Place],
        ),
        (
            "closed, and the built-in policy decides",
            |f| {
                f.open(1);
                f.release(1);
                f.activate(headwater_node_policy::builtin().1);
            },
            [Step::Place, Step::Place],
        ),
        (
            "deleted",
            |f| f.apply(1, 100, Command::DeleteStream { stream: f.id, epoch: StreamEpoch(0) }),
            [Step::Absent, Step::Absent],
        ),
    ];

    for (name, way, expected) in rows {
        let mut fixture = Fixture::new();
        way(&mut fixture);
        assert_eq!(fixture.steps(100), expected, "{name}");
    }
}

#[test]
fn requests_go_to_a_restarted_owner_during_recovery() {
    let mut fixture = Fixture::new();
    fixture.open(1);
    fixture.register(session(1, 200));
    let view = fixture.state.view();
    assert_eq!(next(&view, fixture.id, session(1, 200)), Step::WaitForRecovery(session(1, 100)));
    assert_eq!(next(&view, fixture.id, session(2, 100)), Step::Moved(NodeId(1)));
}

#[test]
fn an_enforced_policy_prevents_revival_without_candidates() {
    let mut fixture = Fixture::new();
    fixture.state.apply(fixture.state.index() + 1, &Entry::Upgrade(version::V15), &NativePlacement);
    for node in (1..=3).map(NodeId) {
        fixture.apply(1, 100, Command::SetNode { node, slots: Some(0), labels: None, draining: None });
    }
    let name = "p".into();
    let version = "1".into();
    let needs = Needs::default();
    fixture.apply(1, 100, Command::PutPolicy { name, version, needs, component: "p".into() });
    for can_refuse in [false, true] {
        let settings = decision::Settings { can_refuse, ..Default::default() };
        fixture.apply(1, 100, Command::ActivateConfigured { policy: sha256(b"p"), settings, after: None });
        assert_eq!(
            has_to_be_placed(&fixture.state.view(), Effective::Released(NodeId(1)), NodeId(1)),
            can_refuse
        );
    }
}
