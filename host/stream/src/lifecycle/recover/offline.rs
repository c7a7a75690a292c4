//! Applies the replay rules of recovery outside a node, for backups and verification.

use super::RecoverError;
use super::replay::Replay;
use crate::Settings;
use crate::write::checkpoint::RecordMeta;
use bytes::Bytes;
use headwater_node_metadata::{Checkpoint, CloseReason, Position, Session, Stream, View};
use headwater_node_store::Store;
use headwater_node_store::object::{ReadError, Times};
use headwater_node_store::recover::Replayed;
use std::sync::Arc;

/// Collects the uncommitted records of the streams that a view shows open in one session.
pub struct TailReplay<'a>(Replay<'a>);

/// The records of a stream after its committed end.
pub struct WalTail {
    /// The stream.
    pub stream: Arc<Stream>,
    /// Its checkpoints, oldest first.
    pub checkpoints: Vec<Checkpoint>,
    /// The start, the records and the times of each run.
    pub runs: Vec<(Position, Vec<Bytes>, Times)>,
    /// The metadata of each record.
    pub metas: Vec<RecordMeta>,
    /// The last record closes the stream.
    pub eof: bool,
    /// The reason of that close.
    pub close_reason: Option<CloseReason>,
    /// Records are or may be missing.
    pub damaged: bool,
}

impl<'a> TailReplay<'a> {
    /// Starts at the session's trim point in `view`.
    pub fn new(view: &'a View, session: Session) -> Self {
        TailReplay(Replay::new(view, session))
    }

    /// Adds the next group of a WAL in `store`. Records of streams opened after the view are ignored. Returns the cause if
    /// the object of a large append is lost.
    pub async fn push(&mut self, store: &Store, group: &Replayed) -> Result<Option<ReadError>, RecoverError> {
        self.0.push(store, group).await
    }

    /// Returns the tails in stream id order.
    pub fn finish(self) -> Vec<WalTail> {
        let view = self.0.view;
        let run_bytes = Settings::default().run_bytes;
        let tails = self.0.finish().into_iter().filter_map(|(id, mut found)| {
            let stream = view.stream(id)?;
            Some(WalTail {
                stream: stream.clone(),
                checkpoints: view.checkpoints(stream),
                runs: found.take_runs(run_bytes),
                metas: found.metas,
                eof: found.eof,
                close_reason: found.close_reason,
                damaged: found.damaged,
            })
        });
        tails.collect()
    }
}
