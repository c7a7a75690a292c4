//! One stream for each model response, with a random name and four runs. A subscription follows them all.

use crate::history::{COMMIT_SECONDS, EPOCH, History, OBJECT_RUNS, OWNER, Part, mix};
use anyhow::{Context, Result, bail, ensure};
use headwater_node_metadata::*;
use std::collections::VecDeque;

const RUNS: u64 = 4;
const RUN_BYTES: u64 = 5_000;

type Chat = (Stream, Vec<Run>);

/// Returns the names of the chats whose data is stored.
pub async fn run(history: &mut History, per_day: u64, end: u64, sample_every: u64) -> Result<Vec<String>> {
    let created_before = |commit: u64| commit * COMMIT_SECONDS * per_day / 86_400;
    ensure!(created_before(RUNS) < OBJECT_RUNS as u64, "one node commits at most 4 million chats a day");
    let (subscription, wakes) = subscribe(history)?;
    let commits = (end - history.now) / COMMIT_SECONDS;
    // A node checks the newest object when it starts, so the last chats are always in the sample.
    let is_sampled = |commit: u64| commit.is_multiple_of(sample_every) || commit + RUNS == commits;
    // The chats that are being written, by their first commit.
    let mut active: VecDeque<(u64, Vec<Chat>)> = VecDeque::new();
    let mut sample = Vec::new();
    for commit in 0..commits {
        history.now += COMMIT_SECONDS;
        if commit + RUNS <= commits {
            let numbers = created_before(commit)..created_before(commit + 1);
            let chats = numbers.map(|number| chat(&wakes, number, created_before(commits), history.now));
            let chats = Vec::from_iter(chats.map(|chat| (chat, Vec::with_capacity(RUNS as usize))));
            if is_sampled(commit) {
                sample.extend(chats.iter().map(|(chat, _)| chat.name.to_string()));
            }
            active.push_back((commit, chats));
        }
        let mut parts = Vec::new();
        for (first, chats) in &active {
            let (start, written) = (Position((commit - first) * RUN_BYTES), history.now);
            parts.extend(chats.iter().map(|(chat, _)| Part {
                stream: chat.id,
                start,
                bytes: RUN_BYTES,
                written,
            }));
        }
        if !parts.is_empty() {
            let object = history.object(&parts, active.iter().any(|(first, _)| is_sampled(*first))).await?;
            active
                .iter_mut()
                .flat_map(|(_, chats)| chats)
                .zip(object)
                .for_each(|((_, runs), run)| runs.push(run));
        }
        if let Some((_, finished)) = active.pop_front_if(|(first, _)| *first + RUNS == commit + 1) {
            history.state.add_read_streams(finished, subscription);
        }
        if commit.is_multiple_of(100) {
            history.settle()?;
        }
    }
    history.settle()?;
    Ok(sample)
}

/// A closed chat, with the id that it will get. Other fields are those of `wakes`.
///
/// The names are as long as a UUID, and spread evenly like random ones. They ascend, because any other order would
/// rewrite the index at each flush. The finished index is the same.
fn chat(wakes: &Stream, number: u64, count: u64, now: u64) -> Stream {
    let step = u64::MAX / count;
    Stream {
        id: StreamId(wakes.id.0 + 1 + number),
        name: format!("/chats/{:016x}-{:016x}", number * step + mix(number) % step, mix(!number)).into(),
        created_ms: now * 1_000,
        touched_ms: (now + RUNS * COMMIT_SECONDS) * 1_000,
        ownership: Ownership::Released(OWNER.node),
        epoch: EPOCH,
        ..wakes.clone()
    }
}

/// Returns the subscription and its wake stream.
fn subscribe(history: &mut History) -> Result<(SubscriptionId, Stream)> {
    let wakes = history.create(&["/wakes".to_owned()], Retention::default())?[0];
    let wakes = Stream::clone(history.state.stream(wakes).context("the wake stream is gone")?);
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
        [Answer::Subscribed(Subscribed::Subscription(id))] => Ok((id, wakes)),
        ref other => bail!("unexpected answer to a new subscription: {other:?}"),
    }
}
