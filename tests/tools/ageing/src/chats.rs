//! One stream for each model response, with a random name and four runs. A subscription follows them all.

use crate::history::{COMMIT_SECONDS, EPOCH, History, OBJECT_RUNS, OWNER, Part, mix};
use anyhow::{Result, bail, ensure};
use headwater_metadata::*;
use std::collections::VecDeque;

const RUNS: u64 = 4;
const RUN_BYTES: u64 = 5_000;

/// Returns the names of the chats whose data is stored.
pub async fn run(history: &mut History, per_day: u64, end: u64, sample_every: u64) -> Result<Vec<String>> {
    let created_before = |commit: u64| commit * COMMIT_SECONDS * per_day / 86_400;
    ensure!(created_before(RUNS) < OBJECT_RUNS as u64, "one node commits at most 4 million chats a day");
    let subscription = subscribe(history)?;
    let commits = (end - history.now) / COMMIT_SECONDS;
    // A node checks the newest object when it starts, so the last chats are always in the sample.
    let is_sampled = |commit: u64| commit.is_multiple_of(sample_every) || commit + RUNS == commits;
    let (mut active, mut sample) = (VecDeque::new(), Vec::new());
    for commit in 0..commits {
        history.now += COMMIT_SECONDS;
        if commit + RUNS <= commits {
            let names = Vec::from_iter((created_before(commit)..created_before(commit + 1)).map(name));
            active.push_back((commit, history.create(&names, Retention::default())?));
            sample.extend(names.into_iter().filter(|_| is_sampled(commit)));
        }
        let mut parts = Vec::new();
        for (first, streams) in &active {
            let (start, written) = (Position((commit - first) * RUN_BYTES), history.now);
            parts.extend(streams.iter().map(|&stream| Part { stream, start, bytes: RUN_BYTES, written }));
        }
        if !parts.is_empty() {
            history.commit(&parts, active.iter().any(|(first, _)| is_sampled(*first))).await?;
        }
        if let Some((_, finished)) = active.pop_front_if(|(first, _)| *first + RUNS == commit + 1) {
            close(history, &finished)?;
            acknowledge(history, subscription, &finished)?;
        }
    }
    Ok(sample)
}

/// As long as a UUID.
fn name(number: u64) -> String {
    format!("/chats/{:016x}-{:016x}", mix(number + 1), mix(!number))
}

fn close(history: &mut History, streams: &[StreamId]) -> Result<()> {
    let (end, touched_ms) = (Position(RUNS * RUN_BYTES), history.now * 1_000);
    let close = |&stream| Command::Close { stream, epoch: EPOCH, end, touched_ms };
    history.propose(streams.iter().map(close).collect()).map(drop)
}

fn subscribe(history: &mut History) -> Result<SubscriptionId> {
    history.create(&["/wakes".to_owned()], Retention::default())?;
    let interest = Interest { root: "/".into(), pattern: Some("chats/*".into()), ..Interest::default() };
    let create = Subscribe::Create(NewSubscription {
        name: "chats".into(),
        interest,
        delivery: Delivery::WakeStream("wakes".into()),
        lease_ms: 30_000,
        description: None,
        origin: Origin::Node(OWNER.node),
        tails: Vec::new(),
        now_ms: history.now * 1_000,
    });
    match history.propose(vec![Command::Subscribe(create)])?[..] {
        [Answer::Subscribed(Subscribed::Subscription(id))] => Ok(id),
        ref other => bail!("unexpected answer to a new subscription: {other:?}"),
    }
}

/// Does what a worker does after a wake.
fn acknowledge(history: &mut History, subscription: SubscriptionId, streams: &[StreamId]) -> Result<()> {
    let (now_ms, wake) = (history.now * 1_000, u128::from(history.now));
    let claim = Subscribe::Claim { subscription, worker: "worker".into(), wake, tails: Vec::new(), now_ms };
    let answers = history.propose(vec![Command::Subscribe(claim)])?;
    let [Answer::Subscribed(Subscribed::Woken { generation, wake })] = answers[..] else { return Ok(()) };
    let acks = streams.iter().map(|id| (*id, Position(RUNS * RUN_BYTES))).collect();
    let ack =
        Ack { subscription, generation, wake, acks, done: true, next: !wake, tails: Vec::new(), now_ms };
    history.propose(vec![Command::Subscribe(Subscribe::Ack(ack))]).map(drop)
}
