//! Policy commands: `PutPolicy`, `RefusePolicy`, `ActivatePolicy`, `RollBackPolicy`, `ShadowPolicy`,
//! `RemovePolicy` and `ResetPlacement`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Outcome, Rejection};
use crate::digest::sha256;
use crate::model::*;
use crate::records::*;
use bytes::Bytes;
use std::sync::Arc;

/// Largest component, in bytes.
pub const MAX_COMPONENT: usize = 8 << 20;
/// Most bytes of all components together: each snapshot has them.
pub const MAX_COMPONENTS: usize = 2 * MAX_COMPONENT;
/// Maximum number of stored policies.
pub const MAX_POLICIES: usize = 32;
/// Maximum length of the audit trail.
const MAX_AUDIT: usize = 256;
/// Size limit for the name and the reason of a rejected policy.
const MAX_REASON_BYTES: usize = 1000;

impl Apply<'_> {
    /// Adds a policy. The same one again is redundant while it is the newest of its name.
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
        if known.is_none() && self.state.policies().count() >= MAX_POLICIES {
            return Err(Rejection::TooLarge(format!("there are {MAX_POLICIES} policies, remove one first")));
        }
        let there: usize = self.state.policies().map(|policy| policy.component.len()).sum();
        if known.is_none() && there + component.len() > MAX_COMPONENTS {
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
        self.placement.arrived(digest, component);
        self.audit(PolicyChange::Put, digest);
        Ok(Done::Applied(Answer::Policy(digest)))
    }

    /// Makes a policy decide from this index on. The built-in rule can always be activated.
    pub(super) fn activate_policy(&mut self, policy: Digest, after: Option<u64>) -> CommandResult {
        if policy != Digest::BUILTIN && self.state.policy(policy).is_none() {
            return Err(Rejection::NoPolicy(policy));
        }
        let active = &self.state.active;
        if active.policy == policy || after.is_some_and(|after| after != active.index) {
            return Ok(Done::Redundant(Answer::Policy(active.policy)));
        }
        let shadow = active.shadow.filter(|shadow| *shadow != policy);
        let before = active.before.iter().chain([&active.policy]).copied().filter(|it| *it != policy);
        self.state.active =
            Active { policy, index: self.index, before: before.collect(), shadow, failing: 0 };
        self.audit(PolicyChange::Activated, policy);
        Ok(Done::Applied(Answer::Policy(policy)))
    }

    /// Sets how often a policy may fail.
    pub(super) fn limit_faults(&mut self, policy: Digest, faults: Option<u32>) -> CommandResult {
        let known = self.state.policy(policy).ok_or(Rejection::NoPolicy(policy))?;
        if known.fault_limit == faults {
            return Ok(Done::Redundant(Answer::Policy(policy)));
        }
        self.state.policies.modify(&policy, |policy| policy.fault_limit = faults);
        self.audit(PolicyChange::Limited(faults), policy);
        Ok(Done::Applied(Answer::Policy(policy)))
    }

    /// Takes back an activation that went wrong, once, whoever asks for it. What was rolled back is not gone back
    /// to: each further one leads to an earlier policy, the last to the built-in rule.
    pub(super) fn roll_back_policy(&mut self, policy: Digest, index: u64, faults: u64) -> CommandResult {
        let active = &self.state.active;
        let (last, before) = match active.before.split_last() {
            Some((last, before)) => (*last, before),
            None => (Digest::BUILTIN, [].as_slice()),
        };
        if (active.policy, active.index) != (policy, index) || last == policy {
            return Ok(Done::Redundant(Answer::Policy(active.policy)));
        }
        let shadow = active.shadow.filter(|shadow| *shadow != last);
        self.state.active =
            Active { policy: last, index: self.index, before: before.into(), shadow, failing: 0 };
        self.audit(PolicyChange::RolledBack(faults), policy);
        Ok(Done::Applied(Answer::Policy(last)))
    }

    /// Has a policy asked beside the active one, or none.
    pub(super) fn shadow_policy(&mut self, policy: Option<Digest>) -> CommandResult {
        let before = self.state.active.shadow;
        if let Some(policy) = policy {
            self.state.policy(policy).ok_or(Rejection::NoPolicy(policy))?;
            if self.state.active.policy == policy {
                return Err(Rejection::PolicyInUse(policy));
            }
        }
        if before == policy {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.active.shadow = policy;
        match (policy, before) {
            (Some(begun), _) => self.audit(PolicyChange::ShadowBegun, begun),
            (None, Some(ended)) => self.audit(PolicyChange::ShadowEnded, ended),
            (None, None) => {}
        }
        Ok(Done::Applied(Answer::Done))
    }

    /// Removes a policy that neither decides nor is asked, nor is what a rollback goes back to. Later rollbacks
    /// leave it out.
    pub(super) fn remove_policy(&mut self, policy: Digest) -> CommandResult {
        if self.state.policy(policy).is_none() {
            return Err(Rejection::NoPolicy(policy));
        }
        let active = &mut self.state.active;
        if active.policy == policy || [active.previous(), active.shadow].contains(&Some(policy)) {
            return Err(Rejection::PolicyInUse(policy));
        }
        if active.before.contains(&policy) {
            active.before = active.before.iter().copied().filter(|it| *it != policy).collect();
        }
        self.audit(PolicyChange::Removed, policy);
        self.state.policies.remove(&policy);
        Ok(Done::Applied(Answer::Done))
    }

    /// Derives the placement state from the fencing state alone: activates the built-in rule, and clears all
    /// placements and cached placement outcomes.
    pub(super) fn reset_placement(&mut self) -> CommandResult {
        self.state.active = Active { index: self.index, ..Active::default() };
        self.audit(PolicyChange::Reset, Digest::BUILTIN);
        let placed: Vec<StreamId> =
            self.state.derived.placed.values().flat_map(|placed| placed.iter().copied()).collect();
        for stream in placed {
            self.state.change_stream(stream, |stream| stream.ownership = Ownership::Unplaced);
        }
        // Reports count placements in. The nodes report again; they serve already.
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
        let cut = |text: &str| text[..text.floor_char_boundary(MAX_REASON_BYTES)].into();
        self.note(PolicyChange::Refused, policy, cut(name), cut(why));
        Ok(Done::Applied(Answer::Done))
    }

    fn audit(&mut self, change: PolicyChange, policy: Digest) {
        let name = self.state.policy(policy).map_or_else(|| "".into(), |policy| policy.name.clone());
        self.note(change, policy, name, "".into());
    }

    fn note(&mut self, change: PolicyChange, policy: Digest, name: Arc<str>, why: Arc<str>) {
        let (index, at_ms, by) = (self.index, self.at_ms, self.by);
        let audit = Audit { index, at_ms, by, change, policy, name, why };
        let trail = self.state.audit.map();
        let next = trail.get_max().map_or(0, |(number, _)| number + 1);
        let oldest = trail.get_min().map(|(number, _)| *number).filter(|_| trail.len() >= MAX_AUDIT);
        self.state.audit.insert(next, audit);
        if let Some(oldest) = oldest {
            self.state.audit.remove(&oldest);
        }
    }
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
