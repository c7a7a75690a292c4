//! Exactly-once proposals: many callers, one flusher, and one entry in flight, numbered from 1.
//!
//! The flusher (`flusher.rs`) batches queued commands into an entry and retries it with the same sequence
//! number until its outcome is known or its session ends. Callers get their outcome once the local view
//! contains it. A numbered command is never withdrawn or moved to another session. `send.rs` submits to the
//! leader; `placements.rs` lets it skip redundant entries; `session.rs` tracks the session.

mod flusher;
mod placements;
mod request;
mod send;
mod session;

pub(crate) use placements::PLACE_PATH;
pub use request::{as_request, in_request};
pub(crate) use send::{ForwardedEntry, InFlight, Need, on_leader};

use crate::consistency::{ConsistencyStatus, NO_MAJORITY};
use crate::core::Core;
use crate::error::{ProposeError, RegisterError};
use flusher::QueuedCommand;
use headwater_node_env::task::spawn_critical;
use headwater_node_metadata::{Command, Outcome, Register, Rejection, RetiredBy, Session};
use session::Sessions;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// How long a proposal waits for its outcome, a leader or both.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of queued commands.
const QUEUE_CAPACITY: usize = 16_384;
/// Bytes reserved for an entry's framing.
const FRAME_BYTES: usize = 256;

/// The command has no sequence number yet and can be cancelled.
const QUEUED: u8 = 0;
/// The command has a sequence number.
const NUMBERED: u8 = 1;
/// The caller cancelled before that.
const CANCELLED: u8 = 2;

/// Accepts commands from all tasks of the process.
#[derive(Clone)]
pub(crate) struct Proposer {
    core: Arc<Core>,
    sessions: Arc<Sessions>,
    queue: mpsc::Sender<QueuedCommand>,
}

impl Proposer {
    pub(crate) fn start(core: Arc<Core>) -> Proposer {
        let sessions = Arc::new(Sessions::new(core.clone()));
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        spawn_critical("proposer", flusher::run(core.clone(), sessions.clone(), waiting));
        spawn_critical("session-monitor", sessions.clone().watch());
        Proposer { core, sessions, queue }
    }

    /// Proposes a command and waits for its outcome. `only` restricts it to one session.
    pub(crate) async fn propose(
        &self,
        only: Option<Session>,
        command: Command,
    ) -> Result<Outcome, ProposeError> {
        if command.since() > self.core.transport.format().current() {
            // Older builds could not decode the entry.
            return Ok(Outcome::Rejected(Rejection::NeedsVersion(command.since())));
        }

        let limit = self.core.settings.entry_limit;
        // Measured in postcard at every version, so that an upgrade cannot make a command too large.
        let size = postcard::serialized_size(&command).unwrap_or(usize::MAX);
        if size.saturating_add(FRAME_BYTES) > limit {
            return Err(ProposeError::TooLarge { size, limit });
        }

        if self.core.fatal.get().is_some() {
            return Err(self.stopped());
        }
        if self.core.consistency.status() == ConsistencyStatus::Unsettled {
            // The outcome could not be trusted, and the command might modify another node's streams.
            return Err(ProposeError::Unavailable(NO_MAJORITY.to_owned()));
        }

        let session = self.sessions.current()?;
        if only.is_some_and(|only| only != session) {
            return Err(ProposeError::SessionEnded(RetiredBy::Replaced));
        }

        let (reply, outcome) = oneshot::channel();
        let status = Arc::new(AtomicU8::new(QUEUED));
        let request = request::current();
        let waiting = QueuedCommand { command, size, session, request, status: status.clone(), reply };
        if let Err(error) = self.queue.try_send(waiting) {
            return Err(match error {
                mpsc::error::TrySendError::Full(_) => {
                    ProposeError::Unavailable("too many pending proposals".to_owned())
                }
                mpsc::error::TrySendError::Closed(_) => self.stopped(),
            });
        }

        let started = self.core.env.clock.monotonic();
        let outcome = self.core.env.timeout(PROPOSE_TIMEOUT, outcome).await;
        self.core.proposal_latency.observe(self.core.env.clock.monotonic().saturating_sub(started));
        match outcome {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) => Err(self.stopped()),
            None if status.swap(CANCELLED, Ordering::AcqRel) == QUEUED => {
                Err(ProposeError::Unavailable(self.core.root_cause_or(self.sessions.last_error())))
            }
            None => Err(ProposeError::Unknown),
        }
    }

    /// Starts a session.
    pub(crate) async fn register(&self, register: Register) -> Result<(), RegisterError> {
        self.sessions.register(register).await
    }

    /// Why the session ended.
    pub(crate) fn session_end(&self) -> watch::Receiver<Option<RetiredBy>> {
        self.sessions.end()
    }

    /// Records that another member reported the session as ended.
    pub(crate) fn ended(&self, session: Session, by: RetiredBy) {
        self.sessions.ended(session, by);
    }

    /// Watches the current session.
    pub(crate) fn session(&self) -> watch::Receiver<Option<Session>> {
        self.sessions.session()
    }

    fn stopped(&self) -> ProposeError {
        let why = self.core.fatal.get().map_or_else(|| "shutdown".to_owned(), |fatal| fatal.to_string());
        ProposeError::Stopped(why)
    }
}
