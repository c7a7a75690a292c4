//! Random command sequences preserve every invariant on every node, across snapshots and retries.
//!
//! Only small numbers are random. Each is interpreted against the current state, so most commands are valid
//! or nearly valid, which are the interesting cases.

#![allow(clippy::manual_is_multiple_of, reason = "a remainder is a case here, seldom a multiple")]

mod coverage;
mod later;

use super::*;
use crate::decision::{Config, OnFailure, Settings, Trigger};
use crate::storage::{Flushed, MemorySink, Sink};
use coverage::kind_of;
use proptest::prelude::*;

/// One step as raw numbers: command kind, proposer, target and two variations.
type Step = (u8, u8, u8, u8, u8);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    proptest::collection::vec(any::<Step>(), 1..120)
}

const NODES: u64 = 4;

/// The ids and entries that a sequence has generated.
#[derive(Default)]
struct Writer {
    epoch: u64,
    objects: u64,
    entries: Vec<Entry>,
    /// How often each kind of command was applied.
    applied: BTreeMap<&'static str, u64>,
}

impl Writer {
    fn object(&mut self) -> u64 {
        self.objects += 1;
        self.objects
    }

    fn register(&mut self, cluster: &Cluster, (_, who, which, x, y): Step) -> Register {
        let node = u64::from(who) % NODES + 1;
        self.epoch += 1;
        let highest = cluster.state.node(NodeId(node)).map_or(0, |node| node.highest.0);
        let epoch = if x % 8 == 0 { highest } else { 100 + self.epoch };
        let continues = (which % 4 == 0).then_some(Epoch(highest));
        let engine = if y % 16 == 0 { Digest([8; 32]) } else { ENGINE };
        let slots = u32::from(x % 4);
        let info = NodeInfo { engine, ..info(node, slots) };
        Register { continues, info, ..registration(node, epoch) }
    }

    fn proposer(&self, cluster: &Cluster, who: u8) -> Session {
        let live: Vec<Session> = cluster.state.sessions().map(|live| live.session).collect();
        let ended: Vec<Session> = cluster.state.all_retired().map(|it| it.session).collect();
        let all = if who % 16 == 0 { &ended } else { &live };
        all.get(usize::from(who / 16) % all.len().max(1)).copied().unwrap_or(session(1, 1))
    }

    fn run(&mut self, by: Session, stream: &Stream, x: u8, y: u8) -> StreamRun {
        let start = stream.end.0 + u64::from(x % 8 == 0);
        let end = start + u64::from(y % 5);
        let by = if y % 16 == 15 { session(9, 9) } else { by };
        let object = self.object();
        let run = (y % 7 != 0).then(|| run(by, object, start, end));
        let checkpoint =
            (x % 2 == 0).then(|| Checkpoint { object: super::object(by, object), offset: 9, len: 1, crc: 0 });
        StreamRun { run, checkpoint, eof: x % 32 == 31, ..stream_run(stream.id, stream.epoch.0, None) }
    }

    fn command(&mut self, cluster: &Cluster, by: Session, step: Step) -> Command {
        let (kind, _, which, x, y) = step;
        let state = &cluster.state;
        let count = state.next_stream.0;
        let id = StreamId(u64::from(which) % count + u64::from(which % 32 == 31));
        let open: Vec<StreamId> = state.open_in(by).collect();
        let mine = open.get(usize::from(which) % open.len().max(1)).copied().unwrap_or(id);
        let stream = if kind % 2 == 0 { mine } else { id };
        let known = state.stream(stream).cloned();
        let epoch = StreamEpoch(known.as_ref().map_or(0, |it| it.epoch.0) + u64::from(x % 16 == 15));
        let end = known.as_ref().map_or(Position(0), |it| it.end);

        let node = NodeId(u64::from(y) % (NODES + 1) + u64::from(y % 5 != 0));
        let ended: Vec<Session> = state.unrecovered().map(|it| it.session).collect();
        let ended = ended.get(usize::from(y) % ended.len().max(1)).copied().unwrap_or(by);
        let active = state.active_policy();
        let policies: Vec<Digest> = state.policies().map(|policy| policy.digest).collect();
        let policy = policies.get(usize::from(y) % policies.len().max(1)).copied().unwrap_or(sha256(b"none"));

        if state.version() >= version::V15 {
            match (kind % 40, &known) {
                _ if kind >= later::FIRST_KIND => {
                    return self.later_command(state, later::Targets { by, mine, node, policy }, step);
                }
                (5 | 6, _) if state.proposer_decides() => {
                    let mut commands = [Command::Place { stream }];
                    state.attach_decisions(&cluster.placement, by.node, &mut commands);
                    return commands[0].clone();
                }
                (8..=11, _) => return state.open_command(stream, epoch),
                (22 | 23, Some(it)) => return state.transfer_command(it, node, Trigger::Drain, "drain"),
                (38, _) if x % 6 > 2 => return enforce(policy, y),
                _ => {}
            }
        }

        match kind % 40 {
            0..=4 => self.create(cluster, by, which, x, y),
            5..=7 => Command::Place { stream },
            8..=12 => Command::Open { stream, epoch },
            13..=15 => Command::Release { stream, epoch, end, touched_ms: u64::from(y) },
            16..=21 => {
                let streams = [Some(stream), (y % 3 == 0).then_some(mine)];
                let streams = streams.into_iter().flatten().filter_map(|id| state.stream(id));
                let mut runs: Vec<_> = streams.map(|stream| self.run(by, stream, x, y)).collect();
                // More runs than one command drops.
                if let Some(open) =
                    state.stream(mine).filter(|_| state.version() >= version::V18 && x % 3 == 0)
                {
                    let object = self.object();
                    let next =
                        |start| stream_run(mine, open.epoch.0, Some(run(by, object, start, start + 1)));
                    runs = (open.end.0..open.end.0 + 5).map(next).collect();
                }
                let trim = WalSeq(u64::from(x) * u64::from(y % 4));
                match state.version() >= version::V18 && which % 3 > 0 {
                    true => Command::CommitLayered {
                        runs,
                        trim,
                        kept: [(stream, which % 3)].into(),
                        added: Default::default(),
                    },
                    false => Command::Commit { runs, trim },
                }
            }
            22..=24 => Command::Transfer { stream, epoch, target: node },
            25 if active.policy != Digest::BUILTIN => {
                Command::RollBackPolicy { policy: active.policy, index: active.index, faults: x.into() }
            }
            25 => Command::CompleteTransfer { stream, epoch },
            26 if x % 4 == 0 => Command::GiveUp { stream, epoch },
            26 => Command::CancelTransfer { stream, epoch },
            27 | 28 => Command::DeleteStream { stream, epoch },
            29 => Command::Evict {
                session: state.session_of(node).unwrap_or(ended),
                silent: node.0.is_multiple_of(2),
            },
            30..=33 => {
                let left: Vec<StreamId> = state.open_in(ended).take(usize::from(x % 4)).collect();
                let left = left.into_iter().filter_map(|id| state.stream(id));
                let found = |stream: &std::sync::Arc<Stream>| {
                    let run = self.run(by, stream, x, y);
                    Recovered { run, damaged: x % 4 == 3, now_ms: u64::from(x) }
                };
                Command::RecoverSession {
                    session: ended,
                    streams: left.map(found).collect(),
                    last: y % 2 == 0,
                }
            }
            34 => Command::SetNode {
                node,
                slots: (x % 2 == 0).then_some(u32::from(x) % 5),
                labels: (x % 3 == 0).then(|| BTreeMap::from([("x".into(), x.to_string())])),
                draining: (y % 4 < 2).then_some(y % 4 == 0),
            },
            35 if x % 4 == 0 => self.relocate(known.as_deref(), by, y),
            35 => self.replace(state.stream(mine).cloned().as_deref(), by, x, y),
            36 => match x % 4 {
                0 => Command::Forget { objects: state.unlinked().take(usize::from(y) % 3).collect() },
                1 => Command::SetRetention {
                    stream,
                    retention: Retention { age: (y % 2 == 0).then_some(u64::from(y)), bytes: None },
                },
                _ => Command::Trim { stream, start: Position(end.0.saturating_sub(u64::from(y % 8))) },
            },
            37 => match x % 4 {
                0 | 1 => policies::put("p", &[y % 4]),
                2 => Command::RemovePolicy { policy: sha256(&[y % 4]) },
                _ if y % 4 == 0 => Command::ResetPlacement,
                _ => Command::ActivatePolicy { policy: Digest::BUILTIN, after: None },
            },
            38 => match x % 6 {
                0 => Command::ShadowPolicy { policy: (y % 5 > 0).then_some(policy) },
                1 => Command::LimitFaults { policy, faults: Some(y.into()) },
                2 if y % 2 == 0 => Command::RefusePolicy { name: "p".into(), policy, why: "odd".into() },
                _ => Command::ActivatePolicy { policy, after: None },
            },
            _ => match x % 4 {
                3 => Command::Report { load: Load { appends: y.into(), ..Load::default() } },
                2 => Command::Leave,
                0 => {
                    let damaged = state.streams_by_name(None, "").find(|stream| stream.damaged);
                    let (stream, epoch) = damaged.map_or((stream, epoch), |it| (it.id, it.epoch));
                    Command::AcceptLoss { stream, epoch, now_ms: 0 }
                }
                _ if y % 3 == 0 => Command::KeepLog { session: ended },
                _ => Command::Disown { session: ended },
            },
        }
    }

    fn create(&mut self, cluster: &Cluster, by: Session, which: u8, x: u8, y: u8) -> Command {
        let source = cluster.state.stream(StreamId(u64::from(which) % cluster.state.next_stream.0));
        let fork = source.filter(|_| x % 3 == 0).map(|source| ForkOf {
            source: source.id,
            epoch: source.epoch,
            at: Position(source.end.0.saturating_sub(u64::from(y % 2)) + u64::from(y % 16 == 15)),
        });
        let begin = fork.map_or(0, |fork| fork.at.0);
        let object = self.object();
        let body = (x % 2 == 0).then(|| run(by, object, begin, begin + u64::from(y % 5)));
        let name = format!("/{}", which % 24);
        let retention = Retention { age: None, bytes: (y % 8 == 5).then_some(3) };
        Command::CreateStream(CreateStream {
            fork,
            body,
            eof: y % 16 == 3,
            retention,
            ..super::create(&name)
        })
    }

    fn replace(&mut self, stream: Option<&Stream>, by: Session, x: u8, y: u8) -> Command {
        let runs: Vec<Run> = stream.map(|stream| stream.runs.iter().copied().collect()).unwrap_or_default();
        let object = self.object();
        let from = usize::from(x) % runs.len().max(1);
        let to = from + usize::from(y) % (runs.len() - from.min(runs.len())).max(1);
        let (start, end) = match (runs.get(from), runs.get(to)) {
            (Some(first), Some(last)) => (first.start.0, last.end.0),
            _ => (0, 1),
        };
        let (stream, epoch) = stream.map_or((StreamId(1), StreamEpoch(0)), |it| (it.id, it.epoch));
        Command::Replace { stream, epoch, run: run(by, object, start, end) }
    }

    fn relocate(&mut self, stream: Option<&Stream>, by: Session, y: u8) -> Command {
        let number = self.object();
        let to = super::object(by, number);
        let runs = stream.iter().flat_map(|stream| stream.runs.iter()).copied();
        let mut pieces: Vec<_> = runs
            .map(|run| (Piece::Run(run), Piece::Run(Run { object: to, offset: y.into(), ..run })))
            .collect();
        let checkpoint = stream.and_then(|stream| stream.checkpoint);
        let there = |it| Checkpoint { object: to, offset: y.into(), ..it };
        pieces.extend(checkpoint.map(|it| (Piece::Checkpoint(it), Piece::Checkpoint(there(it)))));
        pieces.truncate(usize::from(y) % 4 + 1);
        let id = stream.map_or(StreamId(1), |stream| stream.id);
        Command::Relocate {
            moved: pieces.into_iter().map(|(from, to)| Moved { stream: id, from, to }).collect(),
        }
    }

    /// Applies one step and checks the invariants.
    fn step(&mut self, cluster: &mut Cluster, step: Step) {
        let (kind, who, _, x, y) = step;
        if kind % 16 == 15 {
            let register = self.register(cluster, step);
            self.entries.push(Entry::Register(register.clone()));
            cluster.register(register);
            return;
        }

        let by = self.proposer(cluster, who);
        let mut first = self.command(cluster, by, step);
        if cluster.state.version() >= version::V20 && (x ^ y) % 2 == 0 {
            first = later::with_closing(first, x, y);
        }
        let mut commands = vec![first];
        if x % 4 == 0 {
            commands.push(self.command(cluster, by, (y, who, x, kind, y.wrapping_mul(7))));
        }
        // The invariants compare whole entries, so they cannot tell that such a session was recovered first.
        if let [
            Command::RecoverSession { .. } | Command::RecoverWithReasons { .. },
            Command::PruneSessions { .. },
        ] = commands[..]
        {
            commands.pop();
        }
        if kind % 3 == 0 {
            commands.push(Command::Subscribe(subscriptions::any(&cluster.state, step)));
        }

        for command in &commands {
            let mut copy = cluster.state.clone();
            let outcome = copy.apply_command(cluster.index + 1, by, 0, command, &cluster.placement);
            if !cluster.is_unchecked && !matches!(outcome, Outcome::Applied(_)) {
                assert_eq!(
                    snapshot::encode(&copy),
                    snapshot::encode(&cluster.state),
                    "{outcome:?} changed something: {command:?}"
                );
            }
        }

        let number = cluster.numbers.get(&by).map_or(1, |number| number + 1);
        let entry = Entry::Batch(Batch { session: by, number, at_ms: 0, commands: commands.clone() });
        let kinds: Vec<&str> = commands.iter().map(kind_of).collect();
        let outcomes = cluster.batch(by, commands);
        for (kind, _) in kinds.into_iter().zip(&outcomes).filter(|(_, it)| matches!(it, Outcome::Applied(_)))
        {
            *self.applied.entry(kind).or_default() += 1;
        }
        self.entries.push(entry.clone());

        if y % 4 == 0 && cluster.state.session_state(by) == SessionState::Registered {
            let digests = cluster.state.digests();
            let again = cluster.entry(&entry);
            self.entries.push(entry);
            assert_eq!(again, outcomes, "a retry returns the cached outcomes");
            assert_eq!(cluster.state.digests(), digests, "and changes nothing");
        }
    }
}

fn enforce(policy: Digest, variant: u8) -> Command {
    let on_failure = if variant % 2 == 0 { OnFailure::Refuse } else { OnFailure::Fallback };
    let settings = Settings { config: Config::new(&variant.to_string()), on_failure, can_refuse: true };
    Command::ActivateConfigured { policy, settings, after: None }
}

/// Runs the steps on four nodes, and returns the cluster and its writer. With `enforced`, the cluster starts
/// at the latest version with a policy that can refuse.
fn run_steps(steps: &[Step], enforced: bool) -> (Cluster, Writer) {
    run_steps_on(Cluster::default(), steps, enforced)
}

fn run_steps_on(mut cluster: Cluster, steps: &[Step], enforced: bool) -> (Cluster, Writer) {
    let mut writer = Writer::default();
    for node in 1..=NODES {
        let register = Register {
            info: NodeInfo { protocol: version::to_protocol(version::LATEST).into(), ..info(node, 1) },
            ..registration(node, 1)
        };
        writer.entries.push(Entry::Register(register.clone()));
        applied(cluster.register(register));
    }
    if enforced {
        let commands = vec![policies::put("p", &[0]), enforce(sha256(&[0]), 0)];
        let batch = Batch { session: session(1, 1), number: 1, at_ms: 0, commands };
        cluster.numbers.insert(batch.session, batch.number);
        for entry in [Entry::Upgrade(version::LATEST), Entry::Batch(batch)] {
            cluster.entry(&entry);
            writer.entries.push(entry);
        }
        assert!(cluster.state.is_enforced());
    }
    for step in steps {
        writer.step(&mut cluster, *step);
    }
    (cluster, writer)
}

/// For tests whose cases replay a log.
pub(super) fn config() -> ProptestConfig {
    let is_long = std::env::var_os("HEADWATER_TEST_LONG").is_some();
    ProptestConfig {
        cases: if is_long { 256 } else { 64 },
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn random_logs_keep_invariants_and_replay_identically(
        steps in steps(),
        enforced in any::<bool>(),
        cut in any::<proptest::sample::Index>(),
    ) {
        let (cluster, Writer { entries, .. }) = run_steps(&steps, enforced);
        let cut = cut.index(entries.len());
        let mut state = State::new();
        for (n, entry) in entries.iter().enumerate() {
            if n == cut {
                state = snapshot::decode(&snapshot::encode(&state)).expect("it was just encoded");
            }
            prop_assert_eq!(codec::decode(&codec::encode(entry)), Ok(entry.clone()));
            state.apply(n as u64 + 1, entry, &cluster.placement);
        }
        let mut latest = State { version: version::LATEST, ..state.clone() };
        latest.derived.referenced = latest.sum_referenced();
        invariants::check(&latest);
        prop_assert_eq!(state.digests(), cluster.state.digests());
        invariants::assert_same(&state, &cluster.state);
    }

    /// The model keeps everything in memory. Its twin is flushed while it goes on, and restarted from its base.
    #[test]
    fn a_stored_state_equals_one_in_memory(
        steps in steps(),
        enforced in any::<bool>(),
        actions in proptest::collection::vec(0..8u8, 1..50),
    ) {
        let (cluster, Writer { entries, .. }) = run_steps(&steps, enforced);
        let (mut model, mut stored, mut flushing) = (State::new(), State::new(), None);
        let mut views = Vec::new();
        for ((index, entry), action) in (1..).zip(&entries).zip(actions.iter().cycle()) {
            let outcomes = model.apply(index, entry, &cluster.placement);
            prop_assert_eq!(stored.apply(index, entry, &cluster.placement), outcomes);
            match (action, flushing.take()) {
                (0..3, None) => {
                    let base = MemorySink.write(stored.changes()).expect("memory does not fail");
                    flushing = Some(Flushed::new(stored.clone(), base));
                }
                (0..4, Some(flushed)) => {
                    stored.rebase(flushed);
                    invariants::assert_same(&stored, &model);
                    views.push((stored.view(), model.view()));
                }
                (4, None) if stored.version >= version::V18 => {
                    let base = MemorySink.write(stored.changes()).expect("memory does not fail");
                    stored = State::open(base).expect("it was just flushed");
                }
                (_, unfinished) => flushing = unfinished,
            }
        }
        invariants::check(&stored);
        invariants::assert_same(&stored, &model);
        views.iter().for_each(|(stored, model)| invariants::assert_same(stored, model));
        if flushing.is_none() {
            stored.flush(&MemorySink).expect("memory does not fail");
            prop_assert_eq!(stored.pending_rows(), 0);
            // Nothing that was removed remains in the base.
            prop_assert_eq!(stored.changes().into_rows().count(), model.changes().into_rows().count());
        }
    }

    /// Fencing state is the same for any policy result. After a reset, so is all other state.
    #[test]
    fn policy_results_do_not_affect_fencing(steps in steps(), enforced in any::<bool>()) {
        let (cluster, Writer { entries, .. }) = run_steps(&steps, enforced);
        let odd = Erratic::default();
        let mut state = State::new();
        let mut next = 0;
        for entry in &entries {
            next += 1;
            state.apply(next, entry, &odd);
        }
        prop_assert_eq!(state.digests().fencing, cluster.state.digests().fencing);
        let mut most = cluster.state.clone();
        let resetter = registration(99, 1);
        let reset =
            Batch { session: resetter.session, number: 1, at_ms: 0, commands: vec![Command::ResetPlacement] };
        for entry in [Entry::Register(resetter), Entry::Batch(reset)] {
            next += 1;
            let outcomes = state.apply(next, &entry, &odd);
            prop_assert_eq!(most.apply(next, &entry, &cluster.placement), outcomes);
        }
        prop_assert_eq!(state.digests(), most.digests());
    }
}

/// Regression test: an acknowledgement recreated the cursor of a deleted stream that was kept for its forks.
#[test]
fn ack_of_deleted_stream_leaves_no_cursor() {
    let steps = [
        (200, 0, 0, 0, 1),
        (200, 0, 15, 0, 41),
        (177, 50, 0, 5, 84),
        (20, 0, 0, 88, 82),
        (0, 62, 41, 29, 0),
        (0, 63, 0, 108, 120),
        (0, 52, 0, 188, 88),
        (200, 0, 45, 0, 1),
        (0, 53, 0, 0, 0),
        (216, 49, 0, 1, 22),
        (177, 64, 0, 0, 0),
        (78, 178, 0, 0, 1),
        (40, 0, 18, 0, 61),
        (228, 138, 75, 0, 0),
    ];
    run_steps(&steps, false);
}

/// A policy whose result changes with every call.
#[derive(Default)]
struct Erratic(std::sync::atomic::AtomicU64);

impl Placement for Erratic {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        let n = self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        if n.is_multiple_of(3) {
            return Verdict::Refuse("odd".into());
        }
        match n % 5 {
            4 => Verdict::Fault("".into()),
            3 => Verdict::Node(NodeId(77), "".into()),
            _ => Verdict::Node(request.candidates[n as usize % request.candidates.len()].id, "".into()),
        }
    }

    fn inputs(&self, _: Digest, _: &Config) -> Inputs {
        Inputs::default()
    }

    fn group(&self, _: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        Ok(None)
    }

    fn observer(&self) -> &dyn PlacementObserver {
        &()
    }

    fn engine(&self) -> Digest {
        ENGINE
    }
}
