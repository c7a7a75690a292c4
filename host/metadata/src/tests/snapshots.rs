//! Snapshot round trips and rejection of corrupt input.

use super::*;
use crate::snapshot::{DecodeError, decode, encode, peek};
use crate::version::{LATEST, V14};
use proptest::prelude::*;

/// A state in which most tables are populated.
fn full() -> Cluster {
    let mut cluster = Cluster::of(4);
    let one = session(1, 100);
    let two = session(2, 100);
    let three = session(3, 100);
    for n in 0..20 {
        cluster.create(one, &format!("/{n}"));
    }
    placed(cluster.place(one, StreamId(1)));
    let stream = cluster.opened(two, "/opened");
    for n in 0..20 {
        applied(cluster.commit_one(two, stream, 1, run(two, n, n, n + 1)));
    }
    let fork = Some(ForkOf { source: stream, epoch: StreamEpoch(1), at: Position(5) });
    cluster.create_as(two, CreateStream { fork, ..create("/fork") });
    applied(cluster.delete(two, stream, 1));
    let moving = cluster.opened(three, "/moving");
    applied(cluster.commit_one(three, moving, 1, run(three, 0, 0, 9)));
    applied(cluster.transfer(one, moving, 1, 2));
    let gone = cluster.opened(one, "/gone");
    applied(cluster.commit_one(one, gone, 1, run(one, 0, 0, 9)));
    applied(cluster.delete(one, gone, 1));
    applied(cluster.propose(one, policies::put("p", &[7; 1000])));
    applied(cluster.propose(one, Command::ActivatePolicy { policy: sha256(&[7; 1000]), after: None }));
    applied(cluster.evict(one, three));
    applied(cluster.register(registration(4, 200)));
    cluster
}

/// A state produced by a fixed sequence of most kinds of commands.
pub(super) fn changed_by_most_commands() -> Cluster {
    let mut cluster = full();
    let one = session(1, 100);
    let two = session(2, 100);
    let four = session(4, 200);

    let long = trims::long(&mut cluster, four);
    let fork = trims::forked(&mut cluster, four, long, 40, "/near");
    trims::forked(&mut cluster, four, fork, 15, "/nested");
    applied(trims::trim(&mut cluster, one, long, 90));
    applied(trims::trim(&mut cluster, one, fork, 30));

    let replace = Command::Replace { stream: long, epoch: StreamEpoch(1), run: run(four, 50, 90, 100) };
    applied(cluster.propose(four, replace));
    let from = Piece::Run(run(four, 0, 0, 10));
    let to = Piece::Run(run(four, 51, 0, 10));
    applied(cluster.propose(four, Command::Relocate { moved: vec![Moved { stream: long, from, to }] }));
    let retention = Retention { age: Some(60), bytes: None };
    applied(cluster.propose(one, Command::SetRetention { stream: long, retention }));

    let [subscribe, _, others @ ..] = subscriptions::one_of_each(cluster.state.next_subscription);
    applied(cluster.propose(one, Command::Subscribe(subscribe)));
    applied(cluster.commit_one(four, long, 1, run(four, 52, 100, 110)));
    for command in others {
        cluster.propose(one, Command::Subscribe(command));
    }

    let moving = cluster.state.stream_by_name("/moving").expect("it is there").id;
    let found = Recovered { damaged: true, ..recovered(moving, 1, Some(run(one, 60, 9, 12))) };
    applied(cluster.recover(one, session(3, 100), vec![found], true));
    let accept = Command::AcceptLoss { stream: moving, epoch: StreamEpoch(1), now_ms: 9_500 };
    applied(cluster.propose(one, accept));

    applied(cluster.release(four, long, 1, 110));
    applied(cluster.transfer(one, long, 1, 2));
    placed(cluster.place(one, fork));
    applied(cluster.set(one, 1, Some(3), None));
    applied(cluster.propose(two, Command::Report { load: Load { open: 3, ..Load::default() } }));
    let objects = cluster.state.unlinked().take(2).collect();
    applied(cluster.propose(one, Command::Forget { objects }));

    let policy = sha256(&[7; 1000]);
    let index = cluster.state.active_policy().index;
    applied(cluster.propose(one, Command::LimitFaults { policy, faults: Some(5) }));
    applied(cluster.propose(one, Command::RollBackPolicy { policy, index, faults: 6 }));

    applied(cluster.propose(one, Command::KeepLog { session: session(4, 100) }));
    applied(cluster.propose(one, Command::Disown { session: session(4, 100) }));
    applied(cluster.entry(&Entry::Silent(two)).remove(0));
    applied(cluster.propose(one, Command::Leave));
    cluster
}

#[test]
fn digests_are_stable_across_builds() {
    const FENCING: &str = "612f17022b643248f1da8aaaa774e6ee2a6a5bfa40d2486a230007835b698312";
    const PLACEMENT: &str = "03760ab0a8ac9b2359511b7eda9bb8df38c09cda62f86cb2d5deebe6337d18b4";
    let Digests { fencing, placement } = changed_by_most_commands().state.digests();
    assert_eq!(
        [fencing.to_string(), placement.to_string()],
        [FENCING, PLACEMENT],
        "nodes of this build and of the one before would disagree about one log: gate the change on the \
         cluster version (docs/design/formats.md)"
    );
}

#[test]
fn state_round_trips() {
    let cluster = full();
    let bytes = encode(&cluster.state);
    let back = decode(&bytes).expect("it was just encoded");
    assert_eq!(back.digests(), cluster.state.digests());
    assert_eq!(back.index(), cluster.index);
    assert_eq!(encode(&back), bytes);
    assert_eq!(peek(&bytes), Ok((cluster.state.digests(), cluster.index)));
    assert_eq!(back.policies().next().map(|policy| policy.component.len()), Some(1000));
    assert_eq!(decode(&encode(&State::new())).expect("empty").digests(), State::new().digests());
}

#[test]
fn detects_corruption() {
    let bytes = encode(&full().state);
    assert_eq!(decode(&bytes[..20]).err(), Some(DecodeError::NotASnapshot));
    assert_eq!(decode(&bytes[..bytes.len() - 1]).err(), Some(DecodeError::Checksum));
    let mut newer = bytes.clone();
    newer[8] = 99;
    assert_eq!(decode(&newer).err(), Some(DecodeError::Version { found: 99 }));
    assert_eq!(peek(&newer), Err(DecodeError::Version { found: 99 }));
    for at in (0..bytes.len()).step_by(7) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(decode(&damaged).is_err(), "byte {at}");
    }
}

/// Prepends a valid header to a body.
pub(super) fn sealed(version: u32, body: &[u8]) -> Vec<u8> {
    let mut bytes = encode(&State { version, ..State::new() })[..12].to_vec();
    bytes.extend(sha256(body).0);
    bytes.extend(body);
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300), version in V14..=LATEST) {
        prop_assert!(decode(&bytes).is_err());
        prop_assert!(decode(&sealed(version, &bytes)).is_err());
        let _ = peek(&bytes);
        let _ = peek(&sealed(version, &bytes));
    }

    /// A slightly corrupt body with a matching checksum is rejected or harmless, and never causes a panic.
    #[test]
    fn a_changed_body_never_panics(
        changes in proptest::collection::vec((any::<u16>(), any::<u8>()), 1..6),
        version in V14..=LATEST,
    ) {
        static STATE: std::sync::LazyLock<State> = std::sync::LazyLock::new(|| full().state);
        let mut body = encode(&State { version, ..STATE.clone() })[44..].to_vec();
        let len = body.len();
        for (at, value) in changes {
            body[usize::from(at) % len] = value;
        }
        if let Ok(state) = decode(&sealed(version, &body)) {
            let _ = (encode(&state), state.totals().total(), state.view());
        }
    }
}
