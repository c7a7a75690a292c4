//! Builds small cluster states for the tests of other crates.

#![allow(missing_docs, reason = "test support")]

use crate::decision::{Config, PlaceRequest, Trigger, Verdict};
use crate::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The eviction timeout of test sessions.
pub const EVICT_AFTER: Duration = Duration::from_secs(3);

/// Completes an `impl Placement` that has no optional inputs, groups or observer.
#[macro_export]
macro_rules! plain_placement {
    () => {
        fn inputs(&self, _: $crate::Digest, _: &$crate::decision::Config) -> $crate::decision::Inputs {
            Default::default()
        }

        fn group(
            &self,
            _: &$crate::decision::GroupRequest<'_>,
        ) -> Result<Option<std::sync::Arc<str>>, $crate::decision::Verdict> {
            Ok(None)
        }

        fn observer(&self) -> &dyn $crate::PlacementObserver {
            &()
        }
    };
}

/// Asks a policy without a configuration where a stream goes at its first use.
pub fn first_use(
    placement: &dyn Placement,
    policy: Digest,
    subject: &Subject,
    candidates: &[Candidate],
) -> Verdict {
    placement.decide(&PlaceRequest {
        policy,
        config: &Config::default(),
        subject,
        candidates,
        previous: None,
        trigger: Trigger::FirstUse,
        context: None,
    })
}

/// A state that is built command by command.
#[derive(Default)]
pub struct Cluster {
    pub state: State,
    index: u64,
    numbers: BTreeMap<Session, u64>,
}

pub fn session(node: u64, epoch: u64) -> Session {
    Session { node: NodeId(node), epoch: Epoch(epoch) }
}

pub fn lock(inode: u64) -> LockIdentity {
    LockIdentity { boot: "b".into(), device: 1, inode }
}

impl Cluster {
    pub fn apply(&mut self, entry: Entry) -> Vec<Outcome> {
        self.index += 1;
        self.state.apply(self.index, &entry, &NativePlacement)
    }

    pub fn register(&mut self, session: Session) {
        self.register_with(session, EVICT_AFTER);
    }

    pub fn register_with(&mut self, session: Session, evict_after: Duration) {
        let info = NodeInfo {
            address: "http://n".into(),
            slots: 1,
            labels: BTreeMap::new(),
            engine: Digest::BUILTIN,
            protocol: version::to_protocol(version::LATEST).into(),
            wal: WalFormat::Objects,
            lock: lock(session.node.0),
            evict_after,
        };
        let register = Register { session, nonce: 1, continues: None, info, added: Default::default() };
        assert!(matches!(self.apply(Entry::Register(register))[0], Outcome::Applied(_)));
    }

    pub fn propose(&mut self, by: Session, command: Command) -> Outcome {
        let number = self.numbers.entry(by).or_default();
        *number += 1;
        let batch = Batch { session: by, number: *number, at_ms: 0, commands: vec![command] };
        self.apply(Entry::Batch(batch)).remove(0)
    }

    pub fn create(&mut self, by: Session, name: &str) -> StreamId {
        let create = CreateStream {
            name: Arc::from(name),
            content_type: "text/plain".into(),
            expiry: Expiry::Never,
            now_ms: 0,
            eof: false,
            body: None,
            fork: None,
            retention: Default::default(),
        };
        let Outcome::Applied(Answer::Stream(stream)) = self.propose(by, Command::CreateStream(create)) else {
            panic!("not created");
        };
        stream
    }

    pub fn open_stream(&mut self, by: Session, name: &str) -> StreamId {
        let stream = self.create(by, name);
        let opened = self.propose(by, Command::Open { stream, epoch: StreamEpoch(0) });
        assert!(matches!(opened, Outcome::Applied(_)), "{opened:?}");
        stream
    }
}

pub fn set(node: u64, slots: Option<u32>, draining: Option<bool>) -> Command {
    Command::SetNode { node: NodeId(node), slots, labels: None, draining }
}

pub fn drain(node: u64) -> Command {
    set(node, None, Some(true))
}

pub fn undrain(node: u64) -> Command {
    set(node, None, Some(false))
}

pub fn slots(node: u64, slots: u32) -> Command {
    set(node, Some(slots), None)
}

pub fn three() -> Cluster {
    let mut cluster = Cluster::default();
    for node in 1..=3 {
        cluster.register(session(node, 10));
    }
    cluster
}
