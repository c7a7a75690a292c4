//! One node's commands, applied to a state without a log.

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use headwater_node_metadata::erasure::{Checked, ErasureCommand};
use headwater_node_metadata::*;
use headwater_node_store::Store;
use headwater_node_store::object::{Keys, Writer, put};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

pub const OWNER: Session = Session { node: NodeId(1), epoch: Epoch(1) };
/// The epoch of a stream that has been opened once.
pub const EPOCH: StreamEpoch = StreamEpoch(1);
pub const COMMIT_SECONDS: u64 = 10;
/// A node's limits for one data object.
pub const OBJECT_BYTES: u64 = 32 << 20;
pub const OBJECT_RUNS: usize = 2_000;

const MAX_PENDING_ROWS: usize = 200_000;

/// Bytes to add to a stream.
#[derive(Clone, Copy)]
pub struct Part {
    pub stream: StreamId,
    pub start: Position,
    pub bytes: u64,
    /// In Unix seconds.
    pub written: u64,
}

pub struct History {
    pub state: State,
    /// In Unix seconds.
    pub now: u64,
    /// Figures of the workload for the summary.
    pub figures: BTreeMap<&'static str, f64>,
    store: Store,
    keys: Keys,
    batches: u64,
}

impl History {
    pub fn new(store: Store, cluster_version: u32, now: u64) -> Result<History> {
        let (state, keys) = (State::new(), Keys::new(OWNER, 1));
        let mut history = History { state, now, figures: BTreeMap::new(), store, keys, batches: 0 };
        history.register(OWNER, cluster_version)?;
        history.apply(Entry::Upgrade(cluster_version))?;
        Ok(history)
    }

    /// Registers a session. It lasts until the history is finished.
    pub fn register(&mut self, session: Session, cluster_version: u32) -> Result<()> {
        let info = NodeInfo {
            address: "http://127.0.0.1".into(),
            slots: 1,
            labels: BTreeMap::new(),
            engine: Digest::BUILTIN,
            protocol: version::to_protocol(cluster_version).into(),
            wal: WalFormat::Objects,
            lock: LockIdentity { boot: "ageing".into(), device: 1, inode: 1 },
            evict_after: Duration::from_secs(5),
        };
        self.apply(Entry::Register(Register {
            session,
            nonce: 1,
            continues: None,
            info,
            added: Default::default(),
        }))
        .map(drop)
    }

    /// Another history that starts now and shares nothing.
    pub fn scratch(&self) -> Result<History> {
        History::new(self.store.clone(), self.state.version(), self.now)
    }

    fn apply(&mut self, entry: Entry) -> Result<Vec<Answer>> {
        let outcomes = self.state.apply(self.state.index() + 1, &entry, &NativePlacement);
        let answer = |outcome| match outcome {
            Outcome::Rejected(why) => bail!("the state machine rejected a command: {why}"),
            Outcome::Applied(Answer::Refused(runs)) if !runs.is_empty() => {
                bail!("it rejected runs: {runs:?}")
            }
            Outcome::Applied(answer) | Outcome::Redundant(answer) => Ok(answer),
        };
        outcomes.into_iter().map(answer).collect()
    }

    pub fn propose(&mut self, commands: Vec<Command>) -> Result<Vec<Answer>> {
        self.batches += 1;
        let at_ms = self.now * 1_000;
        self.apply(Entry::Batch(Batch { session: OWNER, number: self.batches, at_ms, commands }))
    }

    /// Creates and opens streams.
    pub fn create(&mut self, names: &[String], retention: Retention) -> Result<Vec<StreamId>> {
        let create = |name: &String| {
            Command::CreateStream(CreateStream {
                name: name.as_str().into(),
                content_type: "text/plain".into(),
                expiry: Expiry::Never,
                now_ms: self.now * 1_000,
                eof: false,
                body: None,
                fork: None,
                retention,
            })
        };
        let answers = self.propose(names.iter().map(create).collect())?;
        let id = |answer| if let Answer::Stream(id) = answer { Some(id) } else { None };
        let ids: Vec<StreamId> = answers.into_iter().filter_map(id).collect();
        self.propose(ids.iter().map(|&stream| Command::Open { stream, epoch: StreamEpoch(0) }).collect())?;
        Ok(ids)
    }

    /// Describes a new object without storing it.
    pub fn imagine(&self, parts: &[Part]) -> Vec<StreamRun> {
        let (object, mut offset) = (self.keys.next(), 64);
        let run = |part: &Part| {
            let (start, end) = (part.start, Position(part.start.0 + part.bytes));
            // Checksums do not compress, which matters for the size of the metadata.
            let crc = mix(object.number ^ part.stream.0 << 32) as u32;
            let run = Run { start, end, object, offset, crc, written: part.written as u32 };
            offset += part.bytes;
            StreamRun { stream: part.stream, epoch: EPOCH, run: Some(run), checkpoint: None, eof: false }
        };
        parts.iter().map(run).collect()
    }

    /// Stores a new object. The byte at each position of a stream is the letter `a + position % 26`.
    async fn store(&self, parts: &[Part]) -> Result<Vec<StreamRun>> {
        let mut writer = Writer::new(0);
        for part in parts {
            let positions = part.start.0..part.start.0 + part.bytes;
            let bytes = Bytes::from_iter(positions.map(|position| b'a' + (position % 26) as u8));
            writer.set_written(part.written as u32);
            writer.add(part.stream, EPOCH, part.start, [bytes], None, false);
        }
        let object = writer.finish(&self.keys);
        put(&self.store, &object).await?;
        Ok(object.runs)
    }

    /// Returns the runs of one new object, in the order of `parts`.
    pub async fn object(&self, parts: &[Part], is_stored: bool) -> Result<Vec<Run>> {
        let runs = if is_stored { self.store(parts).await? } else { self.imagine(parts) };
        Ok(runs.into_iter().filter_map(|it| it.run).collect())
    }

    /// Checks the new objects as an erasure does, and flushes the state if it has grown.
    pub fn settle(&mut self) -> Result<()> {
        if self.state.version() >= version::V18 {
            let (index, done) = (self.state.index(), self.state.unchecked().collect());
            let checked = Checked { index, done, ..Checked::default() };
            self.propose(vec![Command::Erasure(ErasureCommand::Check(checked))])?;
        }
        if self.state.pending_rows() > MAX_PENDING_ROWS {
            self.state.trim_cache();
            self.state.spill()?;
        }
        Ok(())
    }

    /// Forgets the unlinked objects, as garbage collection does.
    pub fn collect(&mut self) -> Result<()> {
        self.propose(vec![Command::Forget { objects: self.state.unlinked().collect() }]).map(drop)
    }

    pub fn summary(&self) -> Value {
        let state = &self.state;
        let mut summary = json!({ "streams": state.totals().total(), "runs": state.run_count(), "objects": state.object_count() });
        self.figures.iter().for_each(|(name, value)| summary[name] = json!(value));
        summary
    }

    /// Closes all streams and ends the session, as a backup does.
    pub fn finish(mut self) -> Result<State> {
        ensure!(self.state.object_count() > 0, "the workload wrote nothing; raise --days or --streams");
        self.state.detach(&[], self.now * 1_000);
        Ok(self.state.into_restored(OWNER.node))
    }
}

/// A bijection that makes consecutive numbers look random.
pub fn mix(number: u64) -> u64 {
    let mixed = (number ^ number >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xd6e8_feb8_6659_fd93)
}
