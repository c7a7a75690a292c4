//! Chooses among the stored variants of an operation, so that other code has one form of each.
//!
//! A released variant never changes, so an operation that has gained an input has several. Each constructor picks
//! the oldest one that can carry its input. Below that variant's cluster version, the proposal is rejected.

use crate::closing::{CloseOptions, CloseReasons, CommitExtension, Renewal};
use crate::command::{Command, CreateStream, Recovered, StreamRun};
use crate::decision::{Config, Decision, DecisionExtension, PlacementCause, Settings, Trigger, clean_reason};
use crate::model::*;
use crate::state::State;
use crate::version::V20;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The ownership that a create gives a new stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialOwnership {
    /// None until its first use.
    Unplaced,
    /// It is placed as for a write.
    Placed,
    /// It is placed, and the proposer opens it.
    Opened,
}

impl State {
    /// The command that requests an owner. It has the cause only if a policy could see it.
    pub fn place_command(&self, stream: StreamId, cause: PlacementCause) -> Command {
        let is_visible = self.policy_settings().may_have_inputs() || self.active.shadow.is_some();
        let is_first = || self.stream(stream).is_some_and(|it| self.trigger_for(it) == Trigger::FirstUse);
        if cause != PlacementCause::Unknown && is_visible && is_first() {
            Command::PlaceFirst { stream, cause }
        } else {
            Command::Place { stream }
        }
    }

    /// The command for a transfer that was checked against this state, or forced.
    pub fn transfer_command(
        &self,
        stream: &Stream,
        target: NodeId,
        trigger: Trigger,
        reason: impl AsRef<str>,
    ) -> Command {
        Command::TransferChecked {
            stream: stream.id,
            epoch: stream.epoch,
            target,
            basis: self.basis(stream.id),
            trigger,
            reason: clean_reason(reason.as_ref()),
            added: DecisionExtension::default(),
        }
    }

    /// Like [`State::transfer_command`], but also records who decided, and the stream's group.
    pub fn decided_transfer(
        &self,
        stream: &Stream,
        target: NodeId,
        trigger: Trigger,
        decision: &Decision,
        group: Option<Arc<str>>,
    ) -> Command {
        let mut command = self.transfer_command(stream, target, trigger, &decision.reason);
        if let Command::TransferChecked { added, .. } = &mut command {
            added.group = group;
            added.native = decision.by == Digest::BUILTIN;
        }
        command
    }

    /// The command with which a node opens a stream that this state lets it open.
    pub fn open_command(&self, stream: StreamId, epoch: StreamEpoch) -> Command {
        match self.is_enforced() {
            true => Command::OpenChecked { stream, epoch, basis: self.basis(stream) },
            false => Command::Open { stream, epoch },
        }
    }

    /// The command that deletes a stream that has expired by `expiry`, after a last use at `touched_ms`.
    pub fn expire_command(
        &self,
        stream: StreamId,
        epoch: StreamEpoch,
        expiry: Expiry,
        touched_ms: u64,
    ) -> Command {
        // Until then, no TTL can change.
        if self.version < crate::version::V23 {
            return Command::DeleteStream { stream, epoch };
        }
        Command::ExpireStream { stream, epoch, expiry, touched_ms }
    }

    /// The command for one part of a retired session's recovery.
    pub fn recover_command(
        &self,
        session: Session,
        streams: Vec<Recovered>,
        last: bool,
        reasons: CloseReasons,
    ) -> Command {
        // A restored archive can lack the upgrade that its WALs followed. The data must be recovered anyway.
        match reasons.is_empty() || self.version < V20 {
            true => Command::RecoverSession { session, streams, last },
            false => Command::RecoverWithReasons { session, streams, last, reasons },
        }
    }

    /// The command that activates a policy, unless the current activation has another log index than `after`. A
    /// probation always has that condition, by default on the activation in this state.
    pub fn activate_command(
        &self,
        policy: Digest,
        settings: Settings,
        after: Option<u64>,
        probation: Option<Duration>,
    ) -> Command {
        match probation {
            Some(period) => {
                let after = after.unwrap_or(self.active.index);
                Command::ActivateOnProbation { policy, settings, after, period }
            }
            None if settings == Settings::default() => Command::ActivatePolicy { policy, after },
            None => Command::ActivateConfigured { policy, settings, after },
        }
    }
}

impl Command {
    /// Creates a stream.
    pub fn create(create: CreateStream, closing: CloseOptions, ownership: InitialOwnership) -> Command {
        let is_placed = ownership == InitialOwnership::Placed;
        match ownership {
            InitialOwnership::Opened => Command::CreateOpened { create, closing },
            _ if closing != CloseOptions::default() => {
                Command::CreateWithClosing { create, is_placed, closing }
            }
            InitialOwnership::Placed => Command::CreatePlaced(create),
            InitialOwnership::Unplaced => Command::CreateStream(create),
        }
    }

    /// Releases a stream. `renewal` is the state of its close timer, if that is running.
    pub fn release(
        stream: StreamId,
        epoch: StreamEpoch,
        end: Position,
        touched_ms: u64,
        renewal: Option<Renewal>,
    ) -> Command {
        match renewal {
            Some(renewal) => Command::ReleaseWithRenewal { stream, epoch, end, touched_ms, renewal },
            None => Command::Release { stream, epoch, end, touched_ms },
        }
    }

    /// Commits runs. `kept` lists the streams whose new checkpoint builds on earlier ones, and on how many.
    pub fn commit(
        runs: Vec<StreamRun>,
        trim: WalSeq,
        kept: BTreeMap<StreamId, u8>,
        reasons: CloseReasons,
    ) -> Command {
        match kept.is_empty() && reasons.is_empty() {
            true => Command::Commit { runs, trim },
            false => Command::CommitLayered { runs, trim, kept, added: CommitExtension { reasons } },
        }
    }

    /// Shadows a policy with a configuration, or stops shadowing.
    pub fn shadow(shadow: Option<(Digest, Config)>) -> Command {
        match shadow {
            Some((policy, config)) if !config.is_empty() => Command::ShadowConfigured { policy, config },
            _ => Command::ShadowPolicy { policy: shadow.map(|(policy, _)| policy) },
        }
    }

    /// The new stream, if this command creates one.
    pub fn as_create(&self) -> Option<&CreateStream> {
        match self {
            Command::CreateStream(create)
            | Command::CreatePlaced(create)
            | Command::CreateWithClosing { create, .. }
            | Command::CreateOpened { create, .. } => Some(create),
            _ => None,
        }
    }

    /// The stream and the cause, if this command leaves a placement to the policy.
    pub fn as_place(&self) -> Option<(StreamId, PlacementCause)> {
        match *self {
            Command::Place { stream } => Some((stream, PlacementCause::Unknown)),
            Command::PlaceFirst { stream, cause } => Some((stream, cause)),
            _ => None,
        }
    }

    /// The policy, if this command activates one.
    pub fn as_activate(&self) -> Option<Digest> {
        match *self {
            Command::ActivatePolicy { policy, .. }
            | Command::ActivateConfigured { policy, .. }
            | Command::ActivateOnProbation { policy, .. } => Some(policy),
            _ => None,
        }
    }

    /// Whether apply may call the policy for this command.
    pub fn calls_policy(&self) -> bool {
        self.as_place().is_some()
            || matches!(self, Command::CreatePlaced(_) | Command::CreateWithClosing { is_placed: true, .. })
            || matches!(self, Command::CreateOpened { .. })
    }
}
