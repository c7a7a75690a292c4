//! Applies log entries, producing one outcome per command.
//!
//! This file checks the proposer and deduplicates retries; each command's rules are in a submodule. Apply
//! uses no clock, randomness or node-local state. Its only external call is `Placement`.
//!
//! A command is fully validated before it mutates the state, so a rejected command changes nothing.

mod access;
mod addresses;
mod archive;
mod auto_rebalance;
mod backup;
mod bulk;
mod commit;
mod defaults;
mod erasure;
mod expiry;
mod health;
mod holds;
mod labels;
mod lineages;
mod metering;
mod nodes;
mod ownership;
mod pins;
mod place;
mod placement_change;
pub(crate) mod policies;
mod quotas;
mod recover;
mod removal;
mod sessions;
mod streams;
pub(crate) mod subscriptions;
mod transfer;
mod trim;
mod upgrade;
mod wal_store;

use crate::closing::{CloseOptions, CloseReasons};
use crate::command::*;
use crate::decision::{Config, DecisionExtension, PlacementCause, Settings, Trigger};
use crate::digest::digest_of;
use crate::model::*;
use crate::placement::Placement;
use crate::records::*;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use policies::{MAX_COMPONENTS, MAX_POLICIES};
pub use streams::{MAX_CONTENT_TYPE, MAX_NAME};
#[cfg(test)]
pub(crate) use subscriptions::MAX_OVERLAPPING_PATTERNS;

/// A command's result, convertible to an [`Outcome`].
type CommandResult = Result<Done, Rejection>;

enum Done {
    Applied(Answer),
    Redundant(Answer),
}

impl From<CommandResult> for Outcome {
    fn from(result: CommandResult) -> Outcome {
        match result {
            Ok(Done::Applied(answer)) => Outcome::Applied(answer),
            Ok(Done::Redundant(answer)) => Outcome::Redundant(answer),
            Err(rejection) => Outcome::Rejected(rejection),
        }
    }
}

/// Context for applying one command.
struct Apply<'a> {
    state: &'a mut State,
    /// Log index of the entry.
    index: u64,
    /// The proposing session.
    by: Session,
    /// The time of the proposal, by the proposer's clock.
    at_ms: u64,
    /// The stored token with which an operator has sent the command.
    author: Option<crate::access::Author>,
    placement: &'a dyn Placement,
}

impl State {
    /// Applies the entry at `index`. Returns one outcome per command, or a single one if the entry is not a
    /// batch.
    pub fn apply(&mut self, index: u64, entry: &Entry, placement: &dyn Placement) -> Vec<Outcome> {
        self.advance(index);
        self.trim_cache();
        match entry {
            Entry::Register(register) => vec![sessions::register(self, index, register).into()],
            Entry::Batch(batch) => self.apply_batch(index, batch, placement),
            Entry::Silent(session) => vec![sessions::evict_silent(self, index, *session).into()],
            Entry::Upgrade(version) => vec![upgrade::upgrade(self, *version).into()],
        }
    }

    /// Records that the log was applied up to `index`, even if that entry was not a metadata entry.
    pub fn advance(&mut self, index: u64) {
        self.index = self.index.max(index);
    }

    /// The fingerprint of the engine on which this entry runs a policy, or `None` if it runs none. May report
    /// false positives, never false negatives.
    pub fn asks_policy(&self, entry: &Entry) -> Option<Digest> {
        let Entry::Batch(batch) = entry else {
            return None;
        };
        let mut decides = self.active.policy != Digest::BUILTIN;
        let mut asks = false;
        let mut evicted = Vec::new();
        for command in batch.commands.iter().map(Command::without_author) {
            if let Some(policy) = command.as_activate() {
                decides = policy != Digest::BUILTIN;
            }
            match command {
                // These can also switch from the built-in rule to a policy.
                Command::RollBackPolicy { .. }
                | Command::EndProbation { .. }
                | Command::ChangePlacement(_) => decides = true,
                _ if command.calls_policy() => asks |= decides,
                Command::Evict { session, .. } => evicted.push(*session),
                _ => {}
            }
        }
        let engine = self.common_engine().or_else(|| self.common_engine_without(&evicted));
        engine.filter(|_| asks)
    }

    /// The engine that the registered sessions will have in common after these evictions.
    fn common_engine_without(&self, evicted: &[Session]) -> Option<Digest> {
        let left = self.sessions().filter(|live| !evicted.contains(&live.session));
        let engines: BTreeSet<Digest> = left.map(|live| live.info.engine).collect();
        engines.first().copied().filter(|_| engines.len() == 1)
    }

    fn apply_batch(&mut self, index: u64, batch: &Batch, placement: &dyn Placement) -> Vec<Outcome> {
        let entry = digest_of("entry", batch);
        if let Some(answers) = self.cached_or_rejected(batch, entry) {
            return answers;
        }
        let mut answers: Vec<CachedOutcome> = Vec::with_capacity(batch.commands.len());
        for command in &batch.commands {
            let outcome = self.apply_command(index, batch.session, batch.at_ms, command, placement);
            if matches!((command, &outcome), (Command::ResetPlacement, Outcome::Applied(_))) {
                answers.iter_mut().for_each(policies::clear_placement_outcome);
            }
            answers.push(match command {
                Command::Place { .. }
                | Command::PlaceFirst { .. }
                | Command::PlaceDecided { .. }
                | Command::Transfer { .. }
                | Command::TransferChecked { .. } => CachedOutcome::Placement(outcome),
                _ => CachedOutcome::Fencing(outcome),
            });
        }
        let outcomes = answers.iter().map(|answer| answer.outcome().clone()).collect();
        self.cache_outcomes(batch, LastEntry { entry, answers });
        outcomes
    }

    /// The outcomes of a batch that must not be applied: cached ones for a retry, or rejections.
    fn cached_or_rejected(&self, batch: &Batch, entry: Digest) -> Option<Vec<Outcome>> {
        let reject = |why: Rejection| Some(vec![Outcome::Rejected(why); batch.commands.len()]);
        let state = self.session_state(batch.session);
        let progress = match state {
            SessionState::Registered => self.progress(batch.session),
            SessionState::Retired(_) => self.retired(batch.session).map(|retired| &retired.progress),
            SessionState::Unknown => None,
        };
        let number = progress.map_or(0, |progress| progress.number);
        let last = progress.and_then(|progress| progress.last.as_ref());
        if let Some(last) = last.filter(|_| number == batch.number) {
            return match last.entry == entry {
                true => Some(last.answers.iter().map(|answer| answer.outcome().clone()).collect()),
                false => reject(Rejection::Number { number: batch.number, last: number }),
            };
        }
        if state != SessionState::Registered {
            return reject(Rejection::NotRegistered { session: batch.session, why: state });
        }
        if number.checked_add(1) != Some(batch.number) {
            return reject(Rejection::Number { number: batch.number, last: number });
        }
        None
    }

    /// Caches the outcomes, even if the entry ended its own session.
    fn cache_outcomes(&mut self, batch: &Batch, last: LastEntry) {
        let note = |progress: &mut Progress| {
            progress.number = batch.number;
            progress.last = Some(Arc::new(last));
        };
        if self.live.get(&batch.session).is_some() {
            self.live.modify(&batch.session, note);
        } else {
            self.retired.modify(&batch.session, |retired| note(&mut retired.progress));
        }
    }

    pub(crate) fn apply_command(
        &mut self,
        index: u64,
        by: Session,
        at_ms: u64,
        command: &Command,
        placement: &dyn Placement,
    ) -> Outcome {
        let why = self.session_state(by);
        if why != SessionState::Registered {
            return Outcome::Rejected(Rejection::NotRegistered { session: by, why });
        }
        Apply { state: self, index, by, at_ms, author: None, placement }.command(command).into()
    }
}

impl Apply<'_> {
    fn command(&mut self, command: &Command) -> CommandResult {
        use Command::*;
        self.require(command.since())?;
        match command {
            SetNode { node, slots, labels, draining } => {
                self.set_node(*node, *slots, labels.as_ref(), *draining)
            }
            Evict { session, silent } => {
                let why = if *silent { RetiredBy::Silent } else { RetiredBy::Evicted };
                sessions::evict(self.state, self.index, *session, why)
            }
            Disown { session } => self.disown(*session),
            CreateStream(create) => self.create_stream(create, CloseOptions::default()),
            CreatePlaced(create) => self.create_placed(create, CloseOptions::default()),
            CreateWithClosing { create, is_placed: false, closing } => self.create_stream(create, *closing),
            CreateWithClosing { create, is_placed: true, closing } => self.create_placed(create, *closing),
            CreateOpened { create, closing } => self.create_opened(create, *closing),
            DeleteStream { stream, epoch } => self.delete_stream(*stream, *epoch),
            Place { stream } => self.place(*stream, PlacementCause::Unknown, None),
            PlaceFirst { stream, cause } => self.place(*stream, *cause, None),
            PlaceDecided { stream, basis, decision, added } => {
                let carried = place::Carried { basis: *basis, decision, added };
                self.place(*stream, PlacementCause::Unknown, Some(carried))
            }
            Open { stream, epoch } => self.open(*stream, *epoch, None),
            OpenChecked { stream, epoch, basis } => self.open(*stream, *epoch, Some(*basis)),
            Release { stream, epoch, end, touched_ms } => self.release(*stream, *epoch, *end, *touched_ms),
            ReleaseWithRenewal { stream, epoch, end, touched_ms, renewal } => {
                let done = self.release(*stream, *epoch, *end, *touched_ms)?;
                if matches!(done, Done::Applied(_)) {
                    self.state.renew_close_timer(*stream, *renewal);
                }
                Ok(done)
            }
            Commit { runs, trim } => self.commit(runs, *trim, &BTreeMap::new(), &CloseReasons::new()),
            CommitLayered { runs, trim, kept, added } => self.commit(runs, *trim, kept, &added.reasons),
            Transfer { stream, epoch, target } => {
                self.transfer(*stream, *epoch, *target, Trigger::Manual, "", &DecisionExtension::default())
            }
            TransferChecked { stream, epoch, target, basis, trigger, reason, added } => {
                self.check_basis(*stream, *basis)?;
                let done = self.transfer(*stream, *epoch, *target, *trigger, reason, added)?;
                if matches!(done, Done::Applied(_)) {
                    self.state.approve(*stream, *target);
                }
                Ok(done)
            }
            CompleteTransfer { stream, epoch } => self.complete_transfer(*stream, *epoch),
            CancelTransfer { stream, epoch } => self.cancel_transfer(*stream, *epoch),
            RecoverSession { session, streams, last } => {
                self.recover_session(*session, streams, *last, &CloseReasons::new())
            }
            RecoverWithReasons { session, streams, last, reasons } => {
                self.recover_session(*session, streams, *last, reasons)
            }
            Replace { stream, epoch, run } => self.replace(*stream, *epoch, run),
            Merge { runs } => self.merge(runs),
            Relocate { moved } => self.relocate(moved),
            Trim { stream, start } => self.trim(*stream, *start),
            DropRuns { stream } => self.drop_runs(*stream),
            SetDefaults { prefix, defaults } => self.set_defaults(prefix, *defaults),
            SetQuota { prefix, each, quota } => self.set_quota(prefix, *each, *quota),
            SetLabels { change, ignored_by, basis } => self.set_labels(change, *ignored_by, *basis),
            SetRetention { stream, retention } => self.set_retention(*stream, *retention),
            SetHold { prefix, is_held } => self.set_hold(prefix, *is_held),
            SetTtl { stream, seconds, now_ms } => self.set_ttl(*stream, *seconds, *now_ms),
            ExpireStream { stream, epoch, expiry, touched_ms } => {
                self.expire_stream(*stream, *epoch, *expiry, *touched_ms)
            }
            Forget { objects } => self.forget(objects),
            AcceptLoss { stream, epoch, now_ms } => self.accept_loss(*stream, *epoch, *now_ms),
            GiveUp { stream, epoch } => self.give_up(*stream, *epoch),
            KeepLog { session } => self.keep_log(*session),
            PutPolicy { name, version, needs, component } => {
                self.put_policy(name, version, *needs, component)
            }
            ActivatePolicy { policy, after } => self.activate_policy(*policy, &Settings::default(), *after),
            ActivateConfigured { policy, settings, after } => self.activate_policy(*policy, settings, *after),
            ActivateOnProbation { policy, settings, after, period } => {
                self.activate_on_probation(*policy, settings, *after, *period)
            }
            ChangePlacement(change) => self.change_placement(change),
            EndProbation { index, failure } => self.end_probation(*index, failure.as_deref()),
            RefusePolicy { name, policy, why } => self.refuse_policy(name, *policy, why),
            LimitFaults { policy, faults } => self.limit_faults(*policy, *faults),
            RollBackPolicy { policy, index, faults } => self.roll_back_policy(*policy, *index, *faults, ""),
            ShadowPolicy { policy } => self.shadow_policy(*policy, &Config::default()),
            ShadowConfigured { policy, config } => self.shadow_policy(Some(*policy), config),
            RemovePolicy { policy } => self.remove_policy(*policy),
            Report { load } => self.report(*load),
            AddUsage(report) => Ok(self.add_usage(report)),
            ResetPlacement => self.reset_placement(),
            Leave => self.leave(),
            SetAutoRebalance(settings) => Ok(self.set_auto_rebalance(*settings)),
            EndEvacuation { basis } => self.end_evacuation(*basis),
            PruneArchive(floor) => self.prune_archive(*floor),
            RemoveNode { node } => self.remove_node(*node),
            ReadmitNode { node } => self.readmit_node(*node),
            PruneSessions { sessions } => self.prune_sessions(sessions),
            Advertise { addresses } => self.advertise(addresses),
            UseWalStore(store) => self.use_wal_store(store),
            SetHealth { session, grade, evidence } => self.set_health(*session, *grade, *evidence),
            BoundLease { bound } => self.bound_lease(*bound),
            SeeWalServer { session, server } => self.see_wal_server(*session, *server),
            Erasure(command) => self.erasure(command),
            Access(command) => self.access(command),
            Pin(command) => self.pin(*command),
            Subscribe(command) => self.subscribe(command),
        }
    }

    /// Returns the stream if it exists and is at the given epoch.
    fn stream_at(&self, id: StreamId, named: StreamEpoch) -> Result<&Arc<Stream>, Rejection> {
        let stream = self.existing(id)?;
        match stream.epoch == named {
            true => Ok(stream),
            false => Err(Rejection::StreamEpoch { named, actual: stream.epoch }),
        }
    }

    /// Returns the stream if it exists and is not deleted.
    fn existing(&self, id: StreamId) -> Result<&Arc<Stream>, Rejection> {
        self.state.stream(id).filter(|stream| !stream.deleted).ok_or(Rejection::NoStream(id))
    }

    /// Returns the stream if the proposer has it open at the given epoch.
    fn opened(&self, id: StreamId, named: StreamEpoch) -> Result<&Arc<Stream>, Rejection> {
        let stream = self.existing(id)?;
        if stream.ownership != Ownership::Opened(self.by) {
            return Err(Rejection::NotOpen(self.by));
        }
        self.stream_at(id, named)
    }

    /// Fails if the stream is open in another session or awaits recovery.
    fn not_open_elsewhere(&self, stream: &Stream) -> Result<(), Rejection> {
        match (self.state.waits_for_recovery(stream), stream.ownership) {
            (Some(session), _) => Err(Rejection::WaitsForRecovery(session)),
            (None, Ownership::Opened(session)) if session != self.by => {
                Err(Rejection::OpenElsewhere(session))
            }
            _ => Ok(()),
        }
    }
}
