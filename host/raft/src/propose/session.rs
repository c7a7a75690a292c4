//! Registers this process's session and detects when it ends.

use super::send::{self, Attempt};
use crate::core::Core;
use crate::error::{ProposeError, RegisterError};
use headwater_node_env::Backoff;
use headwater_node_metadata::{Entry, Outcome, Register, Rejection, RetiredBy, Session, SessionState};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Tracks the successive sessions of this process.
pub(crate) struct Sessions {
    core: Arc<Core>,
    session: watch::Sender<Option<Session>>,
    end: watch::Sender<Option<RetiredBy>>,
    /// Held while both change, so that the end of one session is never attributed to the next.
    change: Mutex<()>,
    last_error: Mutex<String>,
}

impl Sessions {
    pub(super) fn new(core: Arc<Core>) -> Sessions {
        Sessions {
            core,
            session: watch::Sender::new(None),
            end: watch::Sender::new(None),
            change: Mutex::new(()),
            last_error: Mutex::new("no response from a leader".to_owned()),
        }
    }

    /// Proposes the registration until its outcome is known or the deadline has passed.
    pub(super) async fn register(&self, register: Register) -> Result<(), RegisterError> {
        let session = register.session;
        let entry = Arc::new(Entry::Register(register));
        let tries = self.try_register(&entry);
        let Some(outcome) = self.core.env.timeout(super::PROPOSE_TIMEOUT, tries).await else {
            return Err(RegisterError::Unavailable(self.core.root_cause_or(self.last_error())));
        };
        match outcome? {
            Outcome::Applied(_) | Outcome::Redundant(_) => {}
            Outcome::Rejected(rejection) => return Err(RegisterError::Rejected(rejection)),
        }

        let _change = self.change.lock();
        self.end.send_replace(None);
        self.session.send_replace(Some(session));
        Ok(())
    }

    async fn try_register(&self, entry: &Arc<Entry>) -> Result<Outcome, RegisterError> {
        let mut backoff = retry_backoff();
        loop {
            match send::once(&self.core, entry, &[], send::Need::Always).await {
                Attempt::Applied { outcomes, .. } => {
                    if let Some(outcome) = outcomes.into_iter().next() {
                        return Ok(outcome);
                    }
                }
                Attempt::Retry(why) => self.set_last_error(why),
                Attempt::Skipped { .. } => {}
                Attempt::Stopped(why) => return Err(RegisterError::Stopped(why)),
            }
            backoff.wait(&self.core.env).await;
        }
    }

    /// The session, or why there is none.
    pub(super) fn current(&self) -> Result<Session, ProposeError> {
        let session = self.session.borrow().ok_or(ProposeError::NoSession)?;
        match *self.end.borrow() {
            Some(by) => Err(ProposeError::SessionEnded(by)),
            None => Ok(session),
        }
    }

    pub(super) fn session(&self) -> watch::Receiver<Option<Session>> {
        self.session.subscribe()
    }

    pub(super) fn end(&self) -> watch::Receiver<Option<RetiredBy>> {
        self.end.subscribe()
    }

    /// Records that a session ended, unless another has started.
    pub(super) fn ended(&self, session: Session, by: RetiredBy) {
        let _change = self.change.lock();
        if *self.session.borrow() == Some(session) {
            self.end.send_if_modified(|end| {
                let first = end.is_none();
                *end = end.or(Some(by));
                first
            });
        }
    }

    /// The latest proposal failure.
    pub(super) fn last_error(&self) -> String {
        self.last_error.lock().clone()
    }

    pub(super) fn set_last_error(&self, why: String) {
        *self.last_error.lock() = why;
    }

    /// Watches the local view and records when the session has ended.
    pub(super) async fn watch(self: Arc<Self>) {
        let mut views = self.core.published.subscribe();
        let mut sessions = self.session.subscribe();
        let mut stop = self.core.stop.subscribe();

        loop {
            // Release the borrow before `ended` locks: `register` takes the two locks in the opposite order.
            let session = *sessions.borrow_and_update();
            if let Some(session) = session
                && let Some(by) = retired(&self.core, session)
            {
                self.ended(session, by);
            }

            tokio::select! {
                biased;
                changed = views.changed() => if changed.is_err() { return },
                changed = sessions.changed() => if changed.is_err() { return },
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }
}

/// Why a session ended, according to the local view.
pub(super) fn retired(core: &Core, session: Session) -> Option<RetiredBy> {
    match core.published.view().session_state(session) {
        SessionState::Retired(by) => Some(by),
        SessionState::Registered | SessionState::Unknown => None,
    }
}

/// The rejection, if the entry was rejected as a whole.
pub(super) fn entry_rejection(outcomes: &[Outcome]) -> Option<&Rejection> {
    let whole = |rejection: &Rejection| {
        matches!(rejection, Rejection::NotRegistered { .. } | Rejection::Number { .. })
    };
    match outcomes.first() {
        Some(Outcome::Rejected(rejection)) if whole(rejection) => Some(rejection),
        _ => None,
    }
}

/// Delays between attempts to propose an entry.
pub(super) fn retry_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(10), Duration::from_millis(250))
}
