//! Policy commands: `PutPolicy`, `RefusePolicy`, `ActivatePolicy`, `RollBackPolicy`, `ShadowPolicy`,
//! `RemovePolicy`, `ResetPlacement` and probation.

use super::{Apply, CommandResult, Done};
use crate::audit::AuditedSettings;
use crate::command::{Answer, Outcome, Rejection};
use crate::decision::{Config, Deployment, MAX_CONFIG, OnFailure, Probation, Settings};
use crate::digest::sha256;
use crate::model::*;
use crate::records::*;
use crate::version::{V21, V22};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Largest component, in bytes.
pub(crate) const MAX_COMPONENT: usize = 8 << 20;
/// Maximum total size of all components, in bytes. Every snapshot contains them.
pub const MAX_COMPONENTS: usize = 2 * MAX_COMPONENT;
/// Maximum number of stored policies.
pub const MAX_POLICIES: usize = 32;
/// How many more policies fit from cluster version 22, for dry runs.
const SPARE_POLICIES: usize = 8;
/// Maximum length of the audit trail. From cluster version 22, uploads have as many entries of their own.
const MAX_AUDIT: usize = 256;
/// Size limit for the name and the reason in an audit entry.
const MAX_REASON_BYTES: usize = 1000;

impl Apply<'_> {
    /// Adds a policy. Adding it again is redundant while it is the newest with its name.
    pub(super) fn put_policy(
        &mut self,
        name: &Arc<str>,
        version: &Arc<str>,
        needs: Needs,
        component: &Bytes,
    ) -> CommandResult {
        if component.len() > MAX_COMPONENT {
            return Err(Rejection::TooLarge(format!("the component has more than {MAX_COMPONENT} bytes")));
        }

        let digest = sha256(component);
        let known = self.state.policy(digest);
        let (spare_policies, spare_bytes) =
            if self.state.version >= V22 { (SPARE_POLICIES, MAX_COMPONENT) } else { (0, 0) };
        if known.is_none() && self.state.policies().count() >= MAX_POLICIES + spare_policies {
            return Err(Rejection::TooLarge(format!("there are {MAX_POLICIES} policies, remove one first")));
        }
        let there: usize = self.state.policies().map(|policy| policy.component.len()).sum();
        if known.is_none() && there + component.len() > MAX_COMPONENTS + spare_bytes {
            return Err(Rejection::TooLarge(format!(
                "with this one the policies have more than {MAX_COMPONENTS} bytes, remove one first"
            )));
        }
        if let Some(other) = known.filter(|known| known.name != *name) {
            return Err(Rejection::PolicyNamed(digest, other.name.to_string()));
        }

        let fault_limit = known.and_then(|known| known.fault_limit);
        let newest = self.state.policy_by_name(name).is_some_and(|policy| policy.digest == digest);
        let same = known.is_some_and(|it| it.version == *version && it.needs == needs);
        if newest && same {
            return Ok(Done::Redundant(Answer::Policy(digest)));
        }

        let policy = Policy {
            digest,
            name: name.clone(),
            version: version.clone(),
            needs,
            put_index: self.index,
            fault_limit,
            component: component.clone(),
        };
        self.state.policies.insert(digest, policy);
        self.placement.observer().arrived(digest, component);
        self.audit(PolicyChange::Put, digest);
        Ok(Done::Applied(Answer::Policy(digest)))
    }

    /// Activates a policy from this log index. The built-in rule can always be activated.
    pub(super) fn activate_policy(
        &mut self,
        policy: Digest,
        settings: &Settings,
        after: Option<u64>,
    ) -> CommandResult {
        self.check_activation(policy, settings)?;
        let settings = if policy == Digest::BUILTIN { Settings::default() } else { settings.clone() };
        let active = &self.state.active;
        let old = (active.policy, self.state.policy_settings().clone());
        let new = (policy, settings);
        if old == new || after.is_some_and(|after| after != active.index) {
            return Ok(Done::Redundant(Answer::Policy(active.policy)));
        }
        let mut stack = self.state.rollback_stack();
        stack.retain(|earlier| *earlier != new);
        stack.push(old);
        self.state.set_rollback_stack(&stack);
        self.state.set_active(self.index, policy, new.1);
        self.audit(PolicyChange::Activated, policy);
        Ok(Done::Applied(Answer::Policy(policy)))
    }

    pub(super) fn check_activation(&self, policy: Digest, settings: &Settings) -> Result<(), Rejection> {
        if policy != Digest::BUILTIN && self.state.policy(policy).is_none() {
            return Err(Rejection::NoPolicy(policy));
        }
        check_size(&settings.config)
    }

    pub(super) fn activate_on_probation(
        &mut self,
        policy: Digest,
        settings: &Settings,
        after: u64,
        period: Duration,
    ) -> CommandResult {
        let done = self.activate_policy(policy, settings, Some(after))?;
        if matches!(done, Done::Applied(_)) {
            self.state.deployment.added.probation = Some(Probation { since_ms: self.at_ms, period });
        }
        Ok(done)
    }

    /// The first verdict in the log stands. A failure also rolls back a policy that fails closed.
    pub(super) fn end_probation(&mut self, index: u64, failure: Option<&str>) -> CommandResult {
        let policy = self.state.active.policy;
        if self.state.active.index != index || self.state.deployment.added.probation.take().is_none() {
            return Ok(Done::Redundant(Answer::Policy(policy)));
        }
        match failure {
            Some(why) => self.roll_back_policy(policy, index, 0, why),
            None => Ok(Done::Applied(Answer::Policy(policy))),
        }
    }

    /// Sets a policy's fault limit for automatic rollback.
    pub(super) fn limit_faults(&mut self, policy: Digest, faults: Option<u32>) -> CommandResult {
        let known = self.state.policy(policy).ok_or(Rejection::NoPolicy(policy))?;
        if known.fault_limit == faults {
            return Ok(Done::Redundant(Answer::Policy(policy)));
        }
        if faults.is_some() {
            self.check_may_roll_back(policy)?;
        }
        self.set_fault_limit(policy, faults);
        Ok(Done::Applied(Answer::Policy(policy)))
    }

    pub(super) fn set_fault_limit(&mut self, policy: Digest, faults: Option<u32>) {
        if self.state.policy(policy).is_some_and(|known| known.fault_limit != faults) {
            self.state.policies.modify(&policy, |policy| policy.fault_limit = faults);
            self.audit(PolicyChange::Limited(faults), policy);
        }
    }

    /// Rolls back an activation once, however many nodes propose it. The rolled-back policy is not pushed
    /// onto the stack, so each further rollback reaches an earlier policy and finally the built-in rule.
    pub(super) fn roll_back_policy(
        &mut self,
        policy: Digest,
        index: u64,
        faults: u64,
        why: &str,
    ) -> CommandResult {
        let mut stack = self.state.rollback_stack();
        let (last, settings) = stack.pop().unwrap_or((Digest::BUILTIN, Settings::default()));
        let active = &self.state.active;
        let unchanged = last == policy && settings == *self.state.policy_settings();
        if (active.policy, active.index) != (policy, index) || unchanged {
            return Ok(Done::Redundant(Answer::Policy(active.policy)));
        }
        if faults > 0 {
            self.check_may_roll_back(policy)?;
        }

        // First, so that the entry has the settings that are rolled back.
        self.note(PolicyChange::RolledBack(faults), policy, self.policy_name(policy), cut(why));
        self.state.keep_rolled_back();
        self.state.set_rollback_stack(&stack);
        self.state.set_active(self.index, last, settings);
        Ok(Done::Applied(Answer::Policy(last)))
    }

    fn check_may_roll_back(&self, policy: Digest) -> Result<(), Rejection> {
        let fails_closed = self.state.policy_settings().on_failure == OnFailure::Refuse;
        if fails_closed && self.state.active.policy == policy {
            Err(Rejection::RollbackNotAllowed)
        } else {
            Ok(())
        }
    }

    /// Sets or clears the shadow policy.
    pub(super) fn shadow_policy(&mut self, policy: Option<Digest>, config: &Config) -> CommandResult {
        check_size(config)?;
        let before = self.state.active.shadow;
        if let Some(policy) = policy {
            self.state.policy(policy).ok_or(Rejection::NoPolicy(policy))?;
            if self.state.active.policy == policy && self.state.policy_settings().config == *config {
                return Err(Rejection::PolicyInUse(policy));
            }
        }
        if before == policy && self.state.shadow_config() == config {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.active.shadow = policy;
        self.state.deployment.shadow = config.clone();
        match (policy, before) {
            (Some(begun), _) => self.audit(PolicyChange::ShadowBegun, begun),
            (None, Some(ended)) => self.audit(PolicyChange::ShadowEnded, ended),
            (None, None) => {}
        }
        Ok(Done::Applied(Answer::Done))
    }

    /// Removes a policy unless it is active, the shadow or the next rollback target. Later rollbacks skip it.
    pub(super) fn remove_policy(&mut self, policy: Digest) -> CommandResult {
        if self.state.policy(policy).is_none() {
            return Err(Rejection::NoPolicy(policy));
        }
        let active = &self.state.active;
        if active.policy == policy || [active.previous(), active.shadow].contains(&Some(policy)) {
            return Err(Rejection::PolicyInUse(policy));
        }
        let mut stack = self.state.rollback_stack();
        stack.retain(|(earlier, _)| *earlier != policy);
        self.state.set_rollback_stack(&stack);
        self.audit(PolicyChange::Removed, policy);
        self.state.policies.remove(&policy);
        Ok(Done::Applied(Answer::Done))
    }

    /// Clears everything that a policy's results influence. An enforced policy stays active and runs only on
    /// proposers from now on. Any other is replaced by the native rule.
    pub(super) fn reset_placement(&mut self) -> CommandResult {
        if self.state.is_enforced() {
            self.state.deployment.diverged = true;
        } else {
            self.state.active = Active { index: self.index, ..Active::default() };
            self.state.deployment = Deployment::default();
        }
        self.state.invalidate_decisions(self.index);
        self.state.clear_decisions();
        self.audit(PolicyChange::Reset, self.state.active.policy);
        let placed = self.state.derived.placed.values().flatten().copied();
        let placed: Vec<StreamId> = placed.chain(self.state.refused()).collect();
        for stream in placed {
            self.state.change_stream(stream, |stream| stream.ownership = Ownership::Unplaced);
        }
        // Load records include placement counts, so reset them. The nodes are already serving and will report
        // again.
        let nodes = self.state.live.map().keys().map(|session| session.node);
        self.state.loads = nodes.map(|node| (node, Reported::default())).collect();
        let live: Vec<Session> = self.state.live.map().keys().copied().collect();
        for session in live {
            self.state.live.modify(&session, clear_placement_outcomes);
        }
        let retired: Vec<Session> = self.state.derived.unrecovered.iter().copied().collect();
        for session in retired {
            self.state.retired.modify(&session, |retired| clear_placement_outcomes(&mut retired.progress));
        }
        Ok(Done::Applied(Answer::Done))
    }

    /// Records a rejected component in the audit trail, truncating its name and reason.
    pub(super) fn refuse_policy(&mut self, name: &str, policy: Digest, why: &str) -> CommandResult {
        self.note(PolicyChange::Refused, policy, cut(name), cut(why));
        Ok(Done::Applied(Answer::Done))
    }

    fn audit(&mut self, change: PolicyChange, policy: Digest) {
        self.note(change, policy, self.policy_name(policy), "".into());
    }

    fn policy_name(&self, policy: Digest) -> Arc<str> {
        self.state.policy(policy).map_or_else(|| "".into(), |policy| policy.name.clone())
    }

    fn note(&mut self, change: PolicyChange, policy: Digest, name: Arc<str>, why: Arc<str>) {
        let index = self.index;
        let at_ms = self.at_ms;
        let by = self.by;
        let added = crate::records::AuditExtension { author: self.author.clone() };
        let audit = Audit { index, at_ms, by, change, policy, name, why, added };
        let trail = self.state.audit.map();
        let next = trail.get_max().map_or(0, |(number, _)| number + 1);

        // Dry runs upload and remove components, which must not displace the record of activations.
        let competes =
            |entry: &Audit| self.state.version < V22 || is_upload(entry.change) == is_upload(change);
        let rivals =
            Vec::from_iter(trail.iter().filter(|(_, entry)| competes(entry)).map(|(number, _)| *number));
        let oldest = rivals.first().copied().filter(|_| rivals.len() >= MAX_AUDIT);

        self.state.audit.insert(next, audit);
        if self.state.version >= V21
            && let Some(settings) = self.settings_to_audit(change)
        {
            self.state.audited_settings.insert(next, settings);
        }

        if let Some(oldest) = oldest {
            self.state.audit.remove(&oldest);
            self.state.audited_settings.remove(&oldest);
        }
    }

    fn settings_to_audit(&self, change: PolicyChange) -> Option<AuditedSettings> {
        match change {
            PolicyChange::Activated | PolicyChange::RolledBack(_) | PolicyChange::Reset => {
                Some(AuditedSettings::of_activation(self.state.policy_settings()))
            }
            PolicyChange::ShadowBegun => Some(AuditedSettings::of_shadow(self.state.shadow_config())),
            _ => None,
        }
    }
}

fn is_upload(change: PolicyChange) -> bool {
    matches!(change, PolicyChange::Put | PolicyChange::Refused | PolicyChange::Removed)
}

fn cut(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(MAX_REASON_BYTES)].into()
}

fn check_size(config: &Config) -> Result<(), Rejection> {
    if config.text().len() > MAX_CONFIG {
        return Err(Rejection::TooLarge(format!("the configuration has more than {MAX_CONFIG} bytes")));
    }
    Ok(())
}

fn clear_placement_outcomes(progress: &mut Progress) {
    if let Some(last) = &mut progress.last {
        Arc::make_mut(last).answers.iter_mut().for_each(clear_placement_outcome);
    }
}

/// After a reset, a retried `Place` or `Transfer` only reports completion, and the caller rereads the view.
pub(super) fn clear_placement_outcome(answer: &mut CachedOutcome) {
    if let CachedOutcome::Placement(outcome) = answer {
        *outcome = Outcome::Redundant(Answer::Done);
    }
}
