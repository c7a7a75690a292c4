//! Tests of the apply rules.
//!
//! `Cluster` proposes like real nodes and checks every invariant after each step. There is one file per group
//! of rules, plus `attacks.rs` for adversarial interleavings and `properties.rs` for random sequences.

mod access;
mod addresses;
mod attacks;
mod backups;
mod closing;
mod constraints;
mod defaults;
mod encoding;
mod groups;
mod health;
mod holds;
mod invariants;
mod labels;
mod lineages;
mod long_streams;
mod lost_rows;
mod merges;
mod metering;
mod names;
mod nodes_sessions;
mod numbering;
mod ownership;
mod policies;
mod properties;
mod quotas;
mod ranges;
mod recovery;
mod removal;
mod snapshots;
mod streams;
mod subscriptions;
mod transfers;
mod trims;
mod upgrades;
mod variants;
mod wal_stores;

use crate::decision::{Config, GroupRequest, Inputs, PlaceRequest, Verdict};
use crate::*;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

type GroupOf = fn(&str) -> Option<Arc<str>>;

/// A placement that returns a configured choice and records its calls.
#[derive(Default)]
pub(crate) struct Fake {
    pub(crate) choice: Option<Verdict>,
    pub(crate) verdict: Option<fn(&PlaceRequest<'_>) -> Verdict>,
    pub(crate) group: Option<GroupOf>,
    pub(crate) calls: Mutex<Vec<(Digest, Subject, Vec<Candidate>)>>,
    pub(crate) invalid: Mutex<Vec<NodeId>>,
}

impl Fake {
    pub(crate) fn choosing(choice: Verdict) -> Fake {
        Fake { choice: Some(choice), ..Fake::default() }
    }
}

impl PlacementObserver for Fake {
    fn not_a_candidate(&self, _: Digest, named: NodeId) {
        self.invalid.lock().expect("not poisoned").push(named);
    }
}

impl Placement for Fake {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        let mut calls = self.calls.lock().expect("not poisoned");
        calls.push((request.policy, request.subject.clone(), request.candidates.to_vec()));
        match self.verdict {
            Some(verdict) => verdict(request),
            None => self.choice.clone().unwrap_or(Verdict::NoPreference("".into())),
        }
    }

    fn inputs(&self, _: Digest, _: &Config) -> Inputs {
        Inputs { groups: self.group.is_some(), ..Inputs::default() }
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        Ok(self.group.and_then(|group| group(request.name)))
    }

    fn observer(&self) -> &dyn PlacementObserver {
        self
    }

    fn engine(&self) -> Digest {
        ENGINE
    }
}

pub(crate) const ENGINE: Digest = Digest([7; 32]);

/// A state, with the batch numbers of its proposers.
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) state: State,
    pub(crate) index: u64,
    pub(crate) numbers: BTreeMap<Session, u64>,
    pub(crate) placement: Fake,
    /// Skips the checks of the whole state, which take most of the time.
    pub(crate) is_unchecked: bool,
}

pub(crate) fn session(node: u64, epoch: u64) -> Session {
    Session { node: NodeId(node), epoch: Epoch(epoch) }
}

pub(crate) fn info(node: u64, slots: u32) -> NodeInfo {
    NodeInfo {
        address: format!("http://node{node}.test"),
        slots,
        labels: BTreeMap::from([("zone".into(), format!("z{node}"))]),
        engine: ENGINE,
        protocol: 1,
        wal: WalFormat::Objects,
        lock: LockIdentity { boot: "boot".into(), device: 1, inode: node },
        evict_after: std::time::Duration::from_secs(5),
    }
}

pub(crate) fn registration(node: u64, epoch: u64) -> Register {
    let nonce = u128::from(epoch) << 64 | u128::from(node);
    Register {
        session: session(node, epoch),
        nonce,
        continues: None,
        info: info(node, 1),
        added: Default::default(),
    }
}

pub(crate) fn create(name: &str) -> CreateStream {
    CreateStream {
        name: name.into(),
        content_type: "text/plain".into(),
        expiry: Expiry::Never,
        now_ms: 1_000,
        eof: false,
        body: None,
        fork: None,
        retention: Retention::default(),
    }
}

pub(crate) fn object(by: Session, number: u64) -> ObjectKey {
    ObjectKey { session: by, number }
}

pub(crate) fn run(by: Session, number: u64, start: u64, end: u64) -> Run {
    Run {
        start: Position(start),
        end: Position(end),
        object: object(by, number),
        offset: 0,
        crc: 1,
        written: 1,
    }
}

pub(crate) fn stream_run(stream: StreamId, epoch: u64, run: Option<Run>) -> StreamRun {
    StreamRun { stream, epoch: StreamEpoch(epoch), run, checkpoint: None, eof: false }
}

pub(crate) fn recovered(stream: StreamId, epoch: u64, run: Option<Run>) -> Recovered {
    Recovered { run: stream_run(stream, epoch, run), damaged: false, now_ms: 9_000 }
}

pub(crate) fn applied(outcome: Outcome) -> Answer {
    match outcome {
        Outcome::Applied(answer) => answer,
        other => panic!("not applied: {other:?}"),
    }
}

/// The node chosen for a stream that had no owner.
pub(crate) fn placed(outcome: Outcome) -> Answer {
    match applied(outcome) {
        Answer::Placed { node, .. } => Answer::Owner(node),
        other => panic!("not placed: {other:?}"),
    }
}

pub(crate) fn redundant(outcome: Outcome) -> Answer {
    match outcome {
        Outcome::Redundant(answer) => answer,
        other => panic!("not redundant: {other:?}"),
    }
}

pub(crate) fn rejected(outcome: Outcome) -> Rejection {
    match outcome {
        Outcome::Rejected(why) => why,
        other => panic!("not rejected: {other:?}"),
    }
}

impl Cluster {
    /// Node 1 at this cluster version.
    pub(crate) fn at_version(version: u32) -> Cluster {
        let mut cluster = Cluster::default();
        applied(cluster.entry(&Entry::Upgrade(version)).remove(0));
        applied(cluster.register(registration(1, 100)));
        cluster
    }

    /// Nodes 1 to `nodes`, each registered at epoch 100 with one slot.
    pub(crate) fn of(nodes: u64) -> Cluster {
        let mut cluster = Cluster::default();
        for node in 1..=nodes {
            applied(cluster.register(registration(node, 100)));
        }
        cluster
    }

    /// Applies an entry and checks all invariants.
    pub(crate) fn entry(&mut self, entry: &Entry) -> Vec<Outcome> {
        self.index += 1;
        let before = self.state.clone();
        let outcomes = self.state.apply(self.index, entry, &self.placement);
        if !self.is_unchecked {
            invariants::check(&self.state);
        }
        invariants::check_step(&before, &self.state);
        outcomes
    }

    pub(crate) fn register(&mut self, register: Register) -> Outcome {
        let before = self.state.digests();
        let outcome = self.entry(&Entry::Register(register)).remove(0);
        if !matches!(outcome, Outcome::Applied(_)) {
            assert_eq!(self.state.digests(), before, "{outcome:?} changed something");
        }
        outcome
    }

    /// Proposes commands as one entry with the next number of the session.
    pub(crate) fn batch(&mut self, by: Session, commands: Vec<Command>) -> Vec<Outcome> {
        let number = self.numbers.get(&by).map_or(1, |number| number + 1);
        let outcomes = self.entry(&Entry::Batch(Batch { session: by, number, at_ms: 0, commands }));
        let refused = matches!(outcomes.first(), Some(Outcome::Rejected(Rejection::NotRegistered { .. })));
        if !refused {
            self.numbers.insert(by, number);
        }
        outcomes
    }

    /// Proposes one command, and checks that it changes nothing unless it is applied.
    pub(crate) fn propose(&mut self, by: Session, command: Command) -> Outcome {
        let mut copy = self.state.clone();
        let alone = copy.apply_command(self.index + 1, by, 0, &command, &self.placement);
        if !matches!(alone, Outcome::Applied(_)) {
            assert_eq!(copy.digests(), self.state.digests(), "{alone:?} changed something: {command:?}");
        }
        let outcome = self.batch(by, vec![command]).remove(0);
        assert_eq!(alone, outcome);
        outcome
    }

    pub(crate) fn create(&mut self, by: Session, name: &str) -> StreamId {
        self.create_as(by, create(name))
    }

    pub(crate) fn create_as(&mut self, by: Session, create: CreateStream) -> StreamId {
        match applied(self.propose(by, Command::CreateStream(create))) {
            Answer::Stream(id) => id,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn open(&mut self, by: Session, stream: StreamId, epoch: u64) -> Outcome {
        self.propose(by, Command::Open { stream, epoch: StreamEpoch(epoch) })
    }

    /// A stream that `by` has open at epoch 1.
    pub(crate) fn opened(&mut self, by: Session, name: &str) -> StreamId {
        let stream = self.create(by, name);
        applied(self.open(by, stream, 0));
        stream
    }

    pub(crate) fn release(&mut self, by: Session, stream: StreamId, epoch: u64, end: u64) -> Outcome {
        let epoch = StreamEpoch(epoch);
        let end = Position(end);
        self.propose(by, Command::Release { stream, epoch, end, touched_ms: 5_000 })
    }

    pub(crate) fn commit(&mut self, by: Session, runs: Vec<StreamRun>, trim: u64) -> Outcome {
        self.propose(by, Command::Commit { runs, trim: WalSeq(trim) })
    }

    /// A commit of one run.
    pub(crate) fn commit_one(&mut self, by: Session, stream: StreamId, epoch: u64, run: Run) -> Outcome {
        self.commit(by, vec![stream_run(stream, epoch, Some(run))], 0)
    }

    pub(crate) fn place(&mut self, by: Session, stream: StreamId) -> Outcome {
        self.propose(by, Command::Place { stream })
    }

    pub(crate) fn delete(&mut self, by: Session, stream: StreamId, epoch: u64) -> Outcome {
        self.propose(by, Command::DeleteStream { stream, epoch: StreamEpoch(epoch) })
    }

    pub(crate) fn transfer(&mut self, by: Session, stream: StreamId, epoch: u64, target: u64) -> Outcome {
        let epoch = StreamEpoch(epoch);
        let target = NodeId(target);
        self.propose(by, Command::Transfer { stream, epoch, target })
    }

    pub(crate) fn evict(&mut self, by: Session, session: Session) -> Outcome {
        self.propose(by, Command::Evict { session, silent: false })
    }

    pub(crate) fn recover(
        &mut self,
        by: Session,
        session: Session,
        streams: Vec<Recovered>,
        last: bool,
    ) -> Outcome {
        self.propose(by, Command::RecoverSession { session, streams, last })
    }

    pub(crate) fn set(
        &mut self,
        by: Session,
        node: u64,
        slots: Option<u32>,
        draining: Option<bool>,
    ) -> Outcome {
        self.propose(by, Command::SetNode { node: NodeId(node), slots, labels: None, draining })
    }

    pub(crate) fn stream(&self, id: StreamId) -> &Stream {
        self.state.stream(id).expect("the stream exists")
    }

    pub(crate) fn effective(&self, id: StreamId) -> Effective {
        self.state.effective(self.stream(id))
    }

    pub(crate) fn assigned(&self, node: u64) -> u64 {
        self.state.assigned(NodeId(node)).total()
    }
}
