//! What apply reads from the disk does not grow with the number of idle streams.

use super::activate;
use crate::harness::{Cluster, Wal, until, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_node_metadata::{
    Batch, Command, CreateStream, Entry, Expiry, NodeId, Outcome, Position, Retention, State, StreamEpoch,
};

const IDLE: u64 = 600;
/// The cache holds four pages, so this is about five lookups. A group's search of 256 names takes about 16.
const MAX_PAGES: u64 = 20;

/// The order of the names differs from that of the ids, as with random names.
fn name(number: u64) -> String {
    format!("/rooms/1/{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Applies a command to a copy of the node's state, so that no background work is counted.
fn expect_few_reads(cluster: &Cluster, state: &mut State, command: Command) -> Result<()> {
    let (metadata, policies) = (&cluster.parts(1).metadata, &*cluster.parts(1).policies);
    let session = state.session_of(NodeId(1)).context("no session")?;
    let number = state.progress(session).context("no progress")?.number + 1;
    let entry = Entry::Batch(Batch { session, number, at_ms: 0, commands: vec![command.clone()] });
    let before = metadata.engine_reads();
    let outcome = state.apply(state.index() + 1, &entry, policies).remove(0);
    let pages = metadata.engine_reads() - before;
    println!("{pages} pages: {command:?}");
    ensure!(!matches!(outcome, Outcome::Rejected(_)), "{command:?}: {outcome:?}");
    ensure!(pages <= MAX_PAGES, "{command:?} read {pages} pages");
    Ok(())
}

#[test]
fn commands_and_shipped_policies_read_few_pages() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let (client, metadata) = (cluster.client(), &cluster.parts(1).metadata);
        try_join_all((0..IDLE).map(|number| client.put(url(1, &name(number))).body("data").create())).await?;
        until(|| metadata.view().pending_rows() <= 20).await;
        let mut idle = Vec::from_iter(metadata.view().all_streams().map(|stream| stream.id).step_by(30));
        let mut next = || idle.pop().context("too few streams");

        let create = CreateStream {
            name: name(IDLE).into(),
            content_type: "text/plain".into(),
            expiry: Expiry::Never,
            now_ms: 0,
            eof: false,
            body: None,
            fork: None,
            retention: Retention::default(),
        };
        let (stream, epoch) = (next()?, StreamEpoch(0));
        let mut state = State::clone(&metadata.view());
        for command in [
            Command::CreateStream(create),
            Command::Open { stream, epoch },
            Command::Release { stream, epoch: StreamEpoch(1), end: Position(4), touched_ms: 0 },
            Command::SetRetention { stream: next()?, retention: Retention { age: Some(3_600), bytes: None } },
            Command::Trim { stream: next()?, start: Position(4) },
            Command::DeleteStream { stream: next()?, epoch },
        ] {
            expect_few_reads(cluster, &mut state, command)?;
        }
        for policy in headwater_node_policy::shipped::names() {
            let config =
                if policy == "rules" { "[[place]]\nprefix = '/rooms/'\ntogether = true" } else { "" };
            activate(cluster, policy, config).await?;
            let mut state = State::clone(&metadata.view());
            expect_few_reads(cluster, &mut state, Command::Place { stream: next()? }).context(policy)?;
        }
        Ok(())
    });
}
