//! Metrics of the policy runtime.

use super::Scrape;
use crate::AdminState;
use crate::policy_status::without_effect;
use headwater_node_policy::Cause;

pub(crate) fn collect(scrape: &mut Scrape, state: &AdminState) {
    calls(scrape, state);
    stored(scrape, state);
    shadow(scrape, state);
}

fn calls(scrape: &mut Scrape, state: &AdminState) {
    let policies = &state.policies;
    let counts = state.policies.counters();
    for (name, help, value) in [
        ("placements", "Placement decisions that this node asked of a policy.", counts.placements),
        ("routes", "Routing decisions of a policy, including cached ones.", counts.routes),
        ("rejections", "Requests that the routing policy rejected.", policies.rejections()),
        ("route_micros", "Microseconds spent in routing calls.", counts.route_nanos / 1000),
        ("compiled", "Policy components compiled.", counts.compiled),
        ("code_found", "Policy components loaded from the compilation cache.", counts.code_found),
        ("waits", "Times that placement waited for a component to arrive or for memory.", counts.waits),
        ("routing_instances", "WebAssembly instances created for routing.", counts.routing_instances),
        ("routing_discarded", "Routing instances discarded after a trap.", counts.routing_discarded),
    ] {
        scrape.counter(&format!("headwater_policy_{name}_total"), help).set(value);
    }
    let help = "Decisions that fell back to the native rule, by cause; no-answer is not a failure.";
    let mut fallbacks = scrape.counter("headwater_policy_fallbacks_total", help);
    for cause in Cause::ALL {
        fallbacks
            .add(&[("decision", "placement"), ("cause", cause.as_str())], counts.placement_fallback(cause));
        fallbacks.add(&[("decision", "route"), ("cause", cause.as_str())], counts.route_fallback(cause));
    }
    let help = "Duration of policy calls, excluding cached routes, plans and shadow evaluation.";
    let mut durations = scrape.histogram("headwater_policy_call_duration_seconds", help);
    durations.add(&[("decision", "placement")], policies.placement_latency());
    durations.add(&[("decision", "route")], policies.route_latency());
}

fn stored(scrape: &mut Scrape, state: &AdminState) {
    let view = state.metadata.view();
    let active = view.active_policy();
    let compiled = state.policies.ready();
    let help =
        "1 while the active policy is not in effect on this node; `headwater cluster` shows the reason.";
    scrape.gauge("headwater_policy_without_effect", help).set(without_effect(state, &view).is_some().into());
    let help = "Raft log index of the last policy activation.";
    scrape.gauge("headwater_policy_activated_index", help).set(active.index);

    let policies: Vec<_> = view.policies().map(|policy| (policy, policy.digest.to_string())).collect();
    let labelled = policies.iter().map(|(policy, digest)| {
        (policy.digest, [("name", &*policy.name), ("version", &*policy.version), ("digest", &digest[..12])])
    });
    let mut ready =
        scrape.gauge("headwater_policy_ready", "1 for each stored policy that this node has compiled.");
    for (digest, [name, version, short_digest]) in labelled.clone() {
        let role = match Some(digest) {
            it if it == Some(active.policy) => "active",
            it if it == active.shadow => "shadow",
            it if it == active.previous() => "previous",
            _ => "idle",
        };
        ready.add(&[name, version, short_digest, ("state", role)], compiled.contains(&digest).into());
    }
    let help = "Decisions in which this policy failed or exceeded its time budget.";
    let mut faults = scrape.counter("headwater_policy_faults_total", help);
    for (digest, labels) in labelled {
        faults.add(&labels, state.policies.faults(digest));
    }
}

fn shadow(scrape: &mut Scrape, state: &AdminState) {
    let Some((_, findings)) = state.policies.findings() else { return };
    let help = "Decisions on this node that the shadow policy evaluated, by outcome.";
    let mut evaluated = scrape.counter("headwater_policy_shadow_judged_total", help);
    for (decision, tally) in [("placement", &findings.placements), ("route", &findings.routes)] {
        evaluated.add(&[("decision", decision), ("outcome", "agreed")], tally.agreed);
        for (kind, differences) in &tally.differed {
            evaluated.add(&[("decision", decision), ("outcome", kind)], differences.count);
        }
    }
    let help = "Decisions that the shadow policy skipped because its queue was full.";
    scrape.counter("headwater_policy_shadow_skipped_total", help).set(findings.skipped);
}
