//! `--single`: which of several containers serves. See "Standbys" in `docs/design/auto-restore.md`.
//!
//! - `responder`: a process records its start, and shows that it still works
//! - `watch`: a process that does not serve waits until it should
//! - `hold`: a start waits if starts like it keep failing
//! - `presence`: a start finds out whether it is alone
//!
//! These only decide when a start begins. The start does the fencing.

mod hold;
mod presence;
mod responder;
mod watch;

pub(crate) use hold::Hold;
pub(crate) use presence::is_answered;
pub(crate) use responder::Responder;
pub(crate) use watch::Vacancy;
pub(crate) use watch::wait;

use crate::Settings;
use headwater_node_metadata::Epoch;
use headwater_node_restore::starts::{StartRecord, Starts};
use std::fmt::Display;

/// Whether a process with these settings stands by once it is replaced.
pub(crate) fn is_enabled(settings: &Settings) -> bool {
    settings.mode().is_container() && !settings.cluster.no_rejoin
}

/// Logs why another process serves instead of this one. With `--single`, that is what a deployment looks like.
pub(crate) fn log_replacement(settings: &Settings, cause: impl Display) {
    if is_enabled(settings) {
        tracing::info!("no longer serving: {cause}");
    } else {
        tracing::error!("exiting: {cause}");
    }
}

/// What a process remembers from one attempt to the next.
#[derive(Default)]
pub(crate) struct History {
    /// The responder of the current attempt.
    pub responder: Option<Responder>,
    /// The nonce of the last attempt that was replaced.
    pub replaced: Option<u128>,
    /// What has ended the last wait, until a node has started.
    pub vacancy: Option<Vacancy>,
    /// The last deployment by then, unless it is this one. This process accepts only credentials that it had too.
    pub successor: Option<StartRecord>,
    /// The nonce of the first attempt that has served.
    served: Option<u128>,
    /// The epoch of the last process that had served when this one started.
    epoch_at_start: Option<Epoch>,
    /// Whether another fresh start has served while this process waited.
    is_overtaken: bool,
    /// Whether an attempt has already looked for a hold.
    is_under_way: bool,
    /// Whether the last attempt was hanging when it ended. The next one may hang too.
    has_hung: bool,
}

impl History {
    /// Whether this process is still a fresh start, whose settings win over those of all others.
    pub(crate) fn is_fresh(&self) -> bool {
        !self.has_served() && !self.is_overtaken
    }

    /// Whether an earlier attempt has served.
    pub(crate) fn has_served(&self) -> bool {
        self.served.is_some()
    }

    /// Whether the next attempt is a new start. One that follows a failed attempt, a hold or a vacancy is not held.
    pub(crate) fn may_be_held(&self) -> bool {
        !self.is_under_way
    }

    /// Takes over what the attempt has learnt, before the next one.
    pub(crate) fn end_attempt(&mut self) {
        if let Some(responder) = self.responder.take() {
            self.is_under_way = true;
            self.has_hung = responder.is_hanging();
            self.served = self.served.or(responder.served_nonce());
            self.epoch_at_start = self.epoch_at_start.or(responder.epoch_at_start());
        }
    }

    /// The deployment whose credentials limit those of this process.
    pub(crate) fn find_successor<'a>(&self, starts: &'a Starts) -> Option<&'a StartRecord> {
        starts
            .last_deployment()
            .filter(|last| !self.is_fresh() && Some(last.declaration.process) != self.served)
    }
}
