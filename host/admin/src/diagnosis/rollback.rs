//! Advises a rollback for a fault of the active policy, if a rehearsal shows that it ends the fault, lifts no rule
//! and breaks nothing. In doubt, there is no such advice.

use super::cached::Cached;
use super::cluster_rules::STREAMS_REFUSED;
use super::node_rules::POLICY_FAILING;
use crate::AdminState;
use crate::policy_status::policy_label;
use crate::resources::rehearsal::{compare, known_requests};
use headwater_node_admin_api::diagnosis::ClusterProblem;
use headwater_node_admin_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_metadata::decision::{Harm, Trigger};
use headwater_node_metadata::{Stream, View};
use headwater_node_policy::scenario::{Outcome, Suite};
use headwater_node_policy::{ClassFilter, Failure, Planner, Policies};
use headwater_node_rehearsal::{self as rehearsal, Findings, OutageOptions, Requests};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// An open dashboard asks every few seconds.
const LIFETIME: Duration = Duration::from_secs(30);
const REHEARSAL_TIME: Duration = Duration::from_secs(5);
/// How long a survey waits for the rehearsal. A later result appears in the next survey.
const WAIT: Duration = Duration::from_secs(2);
const MAX_REFUSED_STREAMS: usize = 100;

/// The codes of problems.
type Codes = Vec<&'static str>;

/// The problems that a rollback would end, by the constraints index and the present problems.
pub(super) struct Advice(Cached<(u64, Codes), Codes>);

impl Default for Advice {
    fn default() -> Advice {
        Advice(Cached::new(LIFETIME))
    }
}

impl Advice {
    /// Begins the remedy of each problem that a rollback would end with that command.
    pub(super) async fn add_to(&self, problems: &mut [ClusterProblem], state: &Arc<AdminState>, view: &View) {
        let mut present = vec![POLICY_FAILING, STREAMS_REFUSED];
        present.retain(|code| problems.iter().any(|problem| problem.code == *code));
        if present.is_empty() {
            return;
        }
        let Some((policy, settings)) = view.rollback_stack().pop() else { return };

        let key = (view.constraints_index(), present.clone());
        let previous = view.with_policy(policy, settings);
        let rehearsal = Box::pin(rehearse(state.clone(), view.clone(), previous, present));
        let ended = state.env.timeout(WAIT, self.0.get(&state.env, key, rehearsal)).await.unwrap_or_default();

        for problem in problems.iter_mut().filter(|problem| ended.contains(&problem.code.as_str())) {
            problem.remedy = format!(
                "if the policy is wrong, run `headwater policy rollback --replaces {}`: in a rehearsal, the \
                 previous activation of {} ends this. Otherwise {}",
                view.active_policy().index,
                policy_label(view, policy),
                problem.remedy
            );
        }
    }
}

/// Returns those of `codes` that the step from `active` to `previous` would end without harm.
async fn rehearse(state: Arc<AdminState>, active: View, previous: View, mut codes: Codes) -> Codes {
    let (failures, classes) =
        tokio::join!(biased; state.peers.policy_failures(), state.peers.request_classes(&ClassFilter::All));
    let failures = Vec::from_iter(failures.into_values().flatten().flatten());
    let requests = known_requests(&state, classes);

    let ended =
        compare(&state, &active, &previous, REHEARSAL_TIME, move |policies, active, previous, has_time| {
            let rollback = Rollback { policies, active, previous, has_time };
            codes.retain(|code| match *code {
                POLICY_FAILING => rollback.ends_failures(&failures),
                _ => rollback.ends_refusals(),
            });

            if !codes.is_empty() && !rollback.is_harmless(&requests, codes.contains(&STREAMS_REFUSED)) {
                codes.clear();
            }
            codes
        });
    ended.await.unwrap_or_default()
}

/// A rollback that is being rehearsed. Its methods block.
struct Rollback<'a> {
    policies: &'a Policies,
    active: &'a View,
    previous: &'a View,
    has_time: &'a dyn Fn() -> bool,
}

impl Rollback<'_> {
    /// Repeats the failed calls of the active policy with the previous one.
    fn ends_failures(&self, failures: &[Failure]) -> bool {
        let policy = self.previous.active_policy().policy;
        if policy.decides_natively() {
            return true;
        }
        let Ok(trial) = self.policies.trial(policy, &self.previous.policy_settings().config) else {
            return false;
        };

        let calls = failures.iter().filter(|failure| failure.policy == self.active.active_policy().policy);
        let calls = calls.filter_map(|failure| Suite::parse(&failure.scenario).ok());
        let calls =
            Vec::from_iter(calls.filter(|call| call.config() == self.active.policy_settings().config));
        if calls.is_empty() {
            return self.cannot_run_active();
        }

        let passes =
            |call: &Suite| call.run(&trial).is_ok_and(|outcomes| outcomes.iter().all(Outcome::passed));
        calls.iter().all(|call| (self.has_time)() && passes(call))
    }

    fn ends_refusals(&self) -> bool {
        let candidates = self.previous.choices();
        let Some(proposer) = candidates.first().map(|node| node.id) else { return false };

        let planner = Planner(self.policies);
        self.refused_streams().all(|stream| {
            let decision = self.previous.decide(&planner, proposer, stream, &candidates, Trigger::FirstUse);
            (self.has_time)() && Harm::of(&decision) == Harm::None
        })
    }

    /// `lifts_refusals` accepts the lifting of the rules that leave the refused streams no node at all.
    fn is_harmless(&self, requests: &Requests, lifts_refusals: bool) -> bool {
        let Rollback { policies, active, previous, has_time } = *self;
        // Its rules are unknown.
        if active.is_enforced() && self.cannot_run_active() {
            return false;
        }

        let is_clean = |findings: Findings| findings.remaining == 0 && findings.regressions.is_empty();
        let from = SampleCursor::default();
        if !rehearsal::requests(policies, active, previous, requests, from, has_time).is_ok_and(is_clean) {
            return false;
        }

        let mut placements =
            rehearsal::placements(policies, active, previous, OutageOptions::default(), from, has_time);
        let permits_more = placements.regressions.iter().any(|found| found.kind == RegressionKind::Permitted);
        if !permits_more || !lifts_refusals {
            return is_clean(placements);
        }
        placements.regressions.retain(|found| found.kind != RegressionKind::Permitted);

        let faulty_rules =
            BTreeSet::from_iter(self.refused_streams().filter_map(|stream| self.dead_end(stream)));
        let counts = |stream: &Stream| self.dead_end(stream).is_none_or(|rule| !faulty_rules.contains(&rule));
        is_clean(placements)
            && is_clean(rehearsal::lifted_constraints(policies, active, previous, &counts, has_time))
    }

    /// The active policy's reason, if it permits no node for a stream, not even one that is down or draining.
    fn dead_end(&self, stream: &Stream) -> Option<Arc<str>> {
        let mut reason = None;
        for node in self.active.nodes().filter(|node| !self.active.is_removed(node.id)) {
            reason = Some(self.active.permits(&Planner(self.policies), stream, node.id).err()?);
        }
        reason
    }

    fn refused_streams(&self) -> impl Iterator<Item = &Arc<Stream>> {
        self.active.refused().take(MAX_REFUSED_STREAMS).filter_map(|id| self.active.stream(id))
    }

    fn cannot_run_active(&self) -> bool {
        self.policies.activation_error(self.active).is_some()
    }
}
