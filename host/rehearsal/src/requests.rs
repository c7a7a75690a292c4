//! Routes the recorded and the made-up requests with both policies, and reports the difference.

use super::groups::{Effect, Groups};
use super::made_up::{self, MadeUp, Suspicion};
use super::outages::is_unchanged;
use super::recorded::{self, Recorded};
use super::router::{Change, Router, Routers};
use super::sample::{self, Case};
use super::senders::Senders;
use super::stream_requests::{self, Difference};
use super::{Findings, hash, labelled};
use headwater_node_admin_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_admin_api::stream_groups;
use headwater_node_control::routes;
use headwater_node_metadata::{NodeId, View};
use headwater_node_peer::PerNode;
use headwater_node_policy::{ClassKey, ClassReport, NotReady, Policies, RouteReplay, SampledRequest};
use std::collections::HashSet;

/// Policies that see no request treat all names alike, so only this many streams are tried with them.
const STREAMS_WITHOUT_NAMES: usize = 16;

/// What the nodes know of their requests.
pub struct Requests {
    /// The recorded requests of each node.
    pub reports: PerNode<ClassReport>,
    /// The node that receives the made-up ones.
    pub here: NodeId,
    /// Whether nodes forward what a policy would redirect.
    pub forwards: bool,
}

enum Item<'a> {
    Recorded(Recorded<'a>),
    MadeUp(MadeUp<'a>),
    Stream(Case),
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
    /// The recorded requests that would be admitted.
    recorded_lifts: Vec<&'a SampledRequest>,
    suspicions: Vec<Suspicion<'a>>,
    differences: Vec<Difference>,
}

/// Compares the policy of `next` with that of `active` while `has_time` returns true.
pub fn requests(
    policies: &Policies,
    active: &View,
    next: &View,
    Requests { reports, here, forwards }: &Requests,
    from: SampleCursor,
    has_time: &dyn Fn() -> bool,
) -> Result<Findings, NotReady> {
    let mut findings = Findings::starting_at(from);

    // Without a policy that runs, the native rule admits everything.
    let routers = Routers {
        active: Router::of(policies, active).unwrap_or_else(|_| Router::native(active)),
        next: Router::of(policies, next)?,
        forwards: *forwards,
    };

    let mut recorded = recorded::requests(reports, &mut findings.gaps);
    recorded::handle_unknown_headers(&routers.next, &mut recorded, &mut findings.gaps);
    // Policies that see no request treat all clients alike.
    let reads_requests = routers.any(RouteReplay::reads_requests);
    if reads_requests {
        findings.caveats = routes::caveats(next, reports);
    }

    let compares = !is_unchanged(active, next);
    let scopes =
        |view| if compares { made_up::scopes(policies, view, &mut findings.gaps) } else { Vec::new() };
    let [active_scopes, next_scopes] = [active, next].map(scopes);
    let made_up = made_up::requests(&active_scopes, &next_scopes, &recorded, *here, &mut findings.gaps);

    let mut senders = Senders::new(&routers, &recorded, active_scopes.iter().chain(&next_scopes));
    let mut streams = if compares { sample::to_compare(policies, active, next) } else { Vec::new() };
    if !reads_requests {
        streams.truncate(STREAMS_WITHOUT_NAMES);
    }
    if compares {
        let keys = Vec::from_iter(routers.replays().flat_map(RouteReplay::label_keys).cloned());
        labelled::add([active, next], &keys, "routing", &mut streams, &mut findings.gaps);
    }

    let mut items = Vec::from_iter(recorded.into_iter().map(Item::Recorded));
    items.extend(made_up.into_iter().map(Item::MadeUp));
    items.extend(streams.into_iter().map(Item::Stream));

    let mut report = Report::default();
    findings.try_each(items, Item::key, has_time, |findings, item| {
        // A verdict counts only real requests.
        findings.cursor.tried -= u64::from(!matches!(item, Item::Recorded(_)));
        match item {
            Item::Recorded(recorded) if compares => {
                report.try_recorded(&routers, &senders, recorded, findings)
            }
            Item::Recorded(_) => findings.changes.unchanged += 1,
            Item::MadeUp(made_up) => report.try_made_up(&routers, made_up),
            Item::Stream(case) => {
                let senders = senders.for_stream(&case);
                report.differences.extend(stream_requests::try_stream(&routers, *here, &case, senders));
            }
        }
    });

    report.finish(&mut findings);
    Ok(findings)
}

impl Item<'_> {
    fn key(&self) -> u64 {
        match self {
            Item::Recorded(it) => {
                let headers = Vec::from_iter(it.request.header_names());
                hash((it.node.0, ClassKey::of(it.request), headers, it.rejection().map(ToString::to_string)))
            }
            Item::MadeUp(it) => {
                hash((ClassKey::of(&it.request), it.request.labels(), it.verdict.is_rejection()))
            }
            Item::Stream(case) => hash(&case.stream.name),
        }
    }
}

impl<'a> Report<'a> {
    fn try_recorded(
        &mut self,
        routers: &Routers<'_>,
        senders: &Senders,
        recorded: Recorded<'a>,
        findings: &mut Findings,
    ) {
        // The client may also send requests that differ in a header.
        for sender in senders.toggle_headers(recorded.request) {
            self.differences.extend(stream_requests::try_request(
                routers,
                recorded.node,
                &sender.request,
                &sender,
            ));
        }

        let (change, worse) = routers.compare(recorded.node, recorded.request, recorded.verdict);
        match change {
            Change::Rejected(reason) => {
                findings.changes.newly_rejected += 1;
                if worse.is_none() {
                    self.older.add(Effect::RejectsAgain, &recorded, &reason);
                }
            }
            Change::Admitted(reason) => {
                findings.changes.newly_admitted += 1;
                self.admitted.add(Effect::Admits, &recorded, &reason);
                self.recorded_lifts.push(recorded.request);
                findings.add(RegressionKind::Admitted, recorded.request.to_string(), reason);
            }
            Change::Repaired => findings.changes.newly_admitted += 1,
            Change::SentElsewhere(way) => {
                findings.changes.sent_elsewhere += 1;
                self.details.add(Effect::SendsElsewhere(way), &recorded, "");
            }
            Change::RejectedDifferently(reasons) => {
                findings.changes.rejected_differently += 1;
                self.details.add(Effect::RejectsDifferently, &recorded, &reasons);
            }
            Change::None => findings.changes.unchanged += 1,
        }

        let Some(worse) = worse else { return };
        let effect = worse.problem.effect();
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
            (_, Some(worse)) => (worse.problem.effect(), worse.problem.reason),
            (Change::Admitted(reason), None) => (Effect::Admits, reason),
            _ => return,
        };
        self.suspicions.push(Suspicion { effect, made_up, reason });
    }

    fn finish(mut self, findings: &mut Findings) {
        self.drop_repeated_differences();
        let (lifted_routes, suspicions): (Vec<_>, _) =
            self.suspicions.into_iter().partition(|it| it.effect == Effect::Admits);
        let (lifts, differences): (Vec<_>, Vec<_>) =
            self.differences.into_iter().partition(|it| it.effect == Effect::Admits);

        for Suspicion { made_up, reason, .. } in &lifted_routes {
            let input = format!("{}{}", made_up.request, made_up::describe_labels(made_up.request.labels()));
            findings.add(RegressionKind::Admitted, input, reason.clone());
        }
        for Difference { request, remark, reason, .. } in &lifts {
            let input = format!("{} {}{remark}", request.operation().as_str(), request.path());
            findings.add(RegressionKind::Admitted, input, reason.clone());
        }

        findings.lockouts = self.lockouts.lines("breaks");
        findings.changes.details = self.details.lines("changes");
        findings.lifted = [self.admitted.lines("admits"), made_up::lines(lifted_routes, &[])].concat();
        for group in stream_requests::groups(&lifts).into_iter().chain(stream_requests::groups(&differences))
        {
            stream_groups::add(&mut findings.stream_groups, group);
        }

        let suspected = made_up::lines(suspicions, &self.confirmed);
        let warnings = [self.older.lines("breaks"), suspected].concat();
        findings.warnings = warnings.iter().map(|line| format!("the policy {line}")).collect();
    }

    /// Drops the differences that a recorded request shows too, and the lifts that are reported for a whole route.
    fn drop_repeated_differences(&mut self) {
        let key = |request: &'a SampledRequest, is_lift| (request.path(), request.operation(), is_lift);
        let mut recorded = HashSet::new();
        recorded.extend(self.confirmed.iter().map(|(_, request)| key(request, false)));
        recorded.extend(self.recorded_lifts.iter().map(|request| key(request, true)));

        let lifted_routes = Vec::from_iter(self.suspicions.iter().filter(|it| it.effect == Effect::Admits));
        self.differences.retain(|Difference { effect, request, .. }| {
            let is_lift = *effect == Effect::Admits;
            let is_in_route = |route: &&Suspicion<'_>| {
                let MadeUp { request: shown, scope, .. } = &route.made_up;
                let is_same = (shown.path(), shown.client()) == (request.path(), request.client());
                shown.operation() == request.operation()
                    && (is_same || (route.is_lift_of_route() && scope.contains(request)))
            };
            let is_in_lifted_route = is_lift && lifted_routes.iter().any(is_in_route);
            !is_in_lifted_route && !recorded.contains(&(request.path(), request.operation(), is_lift))
        });
    }
}
