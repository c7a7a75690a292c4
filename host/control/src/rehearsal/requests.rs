//! Routes the recorded and the made-up requests with both policies, and reports the difference.

use super::Findings;
use super::groups::{Effect, Groups};
use super::made_up::{self, MadeUp, Suspicion};
use super::outages::is_unchanged;
use super::recorded::{self, Recorded};
use super::router::{Change, Router, Routers, Worse};
use crate::routes;
use headwater_metadata::View;
use headwater_node_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_peer::PerNode;
use headwater_policy::{ClassKey, ClassReport, NotReady, Policies, SampledRequest};
use std::hash::Hash;

enum Item<'a> {
    Recorded(Recorded<'a>),
    MadeUp(MadeUp<'a>),
}

/// The changes that one step has found.
#[derive(Default)]
struct Report<'a> {
    /// These fail the rehearsal.
    lockouts: Groups,
    older: Groups,
    admitted: Groups,
    details: Groups,
    /// The recorded requests that would stop working.
    confirmed: Vec<(Effect, &'a SampledRequest)>,
    suspicions: Vec<Suspicion<'a>>,
}

/// Compares the policy of `next` with that of `active` while `has_time` returns true.
pub fn requests(
    policies: &Policies,
    active: &View,
    next: &View,
    reports: &PerNode<ClassReport>,
    from: SampleCursor,
    has_time: &dyn Fn() -> bool,
) -> Result<Findings, NotReady> {
    let mut findings = Findings::starting_at(from);
    let Some(any_node) = reports.keys().next().copied() else { return Ok(findings) };

    // Without a policy that runs, the native rule admits everything.
    let routers = Routers {
        active: Router::of(policies, active).unwrap_or_else(|_| Router::native(active)),
        next: Router::of(policies, next)?,
    };

    let mut recorded = recorded::requests(reports, &mut findings.gaps);
    recorded::handle_unknown_headers(&routers.next, &mut recorded, &mut findings.gaps);
    // Policies that see no request treat all clients alike.
    if routers.next.reads_requests() || routers.active.reads_requests() {
        findings.caveats = routes::caveats(next, reports);
    }

    let compares = !is_unchanged(active, next);
    let scopes = |view| if compares { made_up::scopes(policies, view) } else { Vec::new() };
    let [active_scopes, next_scopes] = [active, next].map(scopes);
    let made_up = made_up::requests(&active_scopes, &next_scopes, &recorded, any_node, &mut findings.gaps);

    let items = recorded.into_iter().map(Item::Recorded).chain(made_up.into_iter().map(Item::MadeUp));
    let mut report = Report::default();
    findings.try_each(items.collect(), Item::key, has_time, |findings, item| match item {
        Item::Recorded(recorded) if compares => report.try_recorded(&routers, recorded, findings),
        Item::Recorded(_) => findings.changes.unchanged += 1,
        Item::MadeUp(made_up) => {
            // A verdict counts only real requests.
            findings.cursor.tried -= 1;
            report.try_made_up(&routers, made_up);
        }
    });

    report.finish(&mut findings);
    Ok(findings)
}

impl Item<'_> {
    fn key(&self) -> impl Hash + use<> {
        match self {
            Item::Recorded(it) => {
                (Some(it.node.0), ClassKey::of(it.request), it.rejection().map(ToString::to_string))
            }
            Item::MadeUp(it) => {
                (None, ClassKey::of(&it.request), it.verdict.is_rejection().then(String::new))
            }
        }
    }
}

impl<'a> Report<'a> {
    fn try_recorded(&mut self, routers: &Routers<'_>, recorded: Recorded<'a>, findings: &mut Findings) {
        let (change, worse) = routers.compare(recorded.node, recorded.request, recorded.verdict);
        let changes = &mut findings.changes;
        match change {
            Change::Rejected(reason) => {
                changes.newly_rejected += 1;
                if worse.is_none() {
                    self.older.add(Effect::RejectsAgain, &recorded, &reason);
                }
            }
            Change::Admitted(reason) => {
                changes.newly_admitted += 1;
                self.admitted.add(Effect::Admits, &recorded, &reason);
            }
            Change::SentElsewhere(way) => {
                changes.sent_elsewhere += 1;
                self.details.add(Effect::SendsElsewhere(way), &recorded, "");
            }
            Change::RejectedDifferently(reasons) => {
                changes.rejected_differently += 1;
                self.details.add(Effect::RejectsDifferently, &recorded, &reasons);
            }
            Change::None => changes.unchanged += 1,
        }

        let Some(worse) = worse else { return };
        let effect = effect_of(&worse);
        self.confirmed.push((effect.clone(), recorded.request));
        if !recorded.is_recent {
            self.older.add(effect, &recorded, &worse.problem.reason);
            return;
        }

        if effect == Effect::Rejects {
            self.lockouts.add(effect, &recorded, &worse.problem.reason);
        }
        findings.unknown_headers.extend(routers.next.suspect_headers(recorded.node, &worse));
        findings.add(
            worse.problem.kind,
            format!("{}{}", recorded.request, worse.remark),
            worse.problem.reason,
        );
    }

    fn try_made_up(&mut self, routers: &Routers<'_>, made_up: MadeUp<'a>) {
        let (effect, reason) = match routers.compare(made_up.node, &made_up.request, &made_up.verdict) {
            (_, Some(worse)) => (effect_of(&worse), worse.problem.reason),
            (Change::Admitted(reason), None) => (Effect::Admits, reason),
            _ => return,
        };
        self.suspicions.push(Suspicion { effect, made_up, reason });
    }

    fn finish(self, findings: &mut Findings) {
        findings.lockouts = self.lockouts.lines("breaks");
        findings.changes.details = self.details.lines("changes");

        let suspected = made_up::lines(self.suspicions, &self.confirmed);
        let warnings = [self.older.lines("breaks"), self.admitted.lines("admits"), suspected].concat();
        findings.warnings = warnings.iter().map(|line| format!("the policy {line}")).collect();
    }
}

fn effect_of(worse: &Worse) -> Effect {
    if worse.problem.kind == RegressionKind::Rejected { Effect::Rejects } else { Effect::FailsOn }
}
