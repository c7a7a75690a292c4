//! The interface to the replicated metadata, as a trait so that tests can use an in-memory log.

use crate::{Metadata, NoQuorum, NotArchived, ProposeError, Unavailable};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::{Command, LogPoint, Outcome, RetiredBy, Session, StreamId, View};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The replicated metadata.
pub trait Log: Send + Sync + 'static {
    /// The local view.
    fn view(&self) -> Arc<View>;
    /// The index of the local view, or briefly of the next one. Tells cheaply that an earlier view is still current.
    fn newest_index(&self) -> u64 {
        self.view().index()
    }
    /// The last entry in the local view, if it is known.
    fn reached(&self) -> Option<LogPoint>;
    /// Notifies when a view is published.
    fn views(&self) -> watch::Receiver<u64>;
    /// Proposes a command for the session and waits until the local view reflects it.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
    /// Waits until the local view contains everything committed before the call.
    fn barrier(&self) -> BoxFuture<'_, Result<(), Unavailable>>;
    /// Why the session ended.
    fn session_end(&self) -> watch::Receiver<Option<RetiredBy>>;
    /// Waits until the metadata archive covers a committed index.
    fn archive(&self, index: u64) -> BoxFuture<'_, Result<(), NotArchived>>;
    /// Like [`Log::archive`], but the session's separate WAL store suffices. Must not justify a deletion.
    fn make_restorable(&self, index: u64) -> BoxFuture<'_, Result<(), NotArchived>>;
    /// Waits until a restore can adopt the first open, by `session`, of the stream with this offset lineage.
    fn archive_creation(&self, id: StreamId, session: Session) -> BoxFuture<'_, Result<(), NotArchived>>;
    /// Has a committed index archived within about a second.
    fn archive_later(&self, index: u64);
    /// Waits until all observable changes in the local view are restorable.
    fn archive_observable(&self) -> BoxFuture<'_, Result<(), NotArchived>>;
    /// Whether the creation of a stream or offset lineage is known to be restorable.
    fn is_archived(&self, id: StreamId) -> bool;
    /// The unreachable voters, if they prevent a quorum.
    fn no_quorum(&self) -> Option<NoQuorum>;
    /// How long this node has been unable to reach a session. `None` if it can.
    fn unreachable_for(&self, session: Session) -> Option<Duration>;
    /// Whether clients should use another node, because this one cannot reach part of the cluster.
    fn is_cut_off(&self) -> bool;
    /// Whether no other process can be serving in place of a single node. Read barriers wait for that.
    fn holds_generation(&self) -> bool;
}

impl Log for Metadata {
    fn view(&self) -> Arc<View> {
        Metadata::view(self)
    }

    fn newest_index(&self) -> u64 {
        self.core.published.newest_index()
    }

    fn reached(&self) -> Option<LogPoint> {
        Metadata::reached(self)
    }

    fn views(&self) -> watch::Receiver<u64> {
        Metadata::views(self)
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(Metadata::propose(self, command))
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(Metadata::barrier(self))
    }

    fn session_end(&self) -> watch::Receiver<Option<RetiredBy>> {
        Metadata::session_end(self)
    }

    fn archive(&self, index: u64) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(Metadata::archive(self, index))
    }

    fn make_restorable(&self, index: u64) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(Metadata::make_restorable(self, index))
    }

    fn archive_creation(&self, id: StreamId, session: Session) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(Metadata::archive_creation(self, id, session))
    }

    fn archive_later(&self, index: u64) {
        Metadata::archive_later(self, index);
    }

    fn archive_observable(&self) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(Metadata::archive_observable(self))
    }

    fn is_archived(&self, id: StreamId) -> bool {
        Metadata::is_archived(self, id)
    }

    fn no_quorum(&self) -> Option<NoQuorum> {
        Metadata::no_quorum(self)
    }

    fn unreachable_for(&self, session: Session) -> Option<Duration> {
        self.core.health.unreachable_for(session)
    }

    fn is_cut_off(&self) -> bool {
        crate::health::is_cut_off(self)
    }

    fn holds_generation(&self) -> bool {
        Metadata::holds_generation(self)
    }
}
