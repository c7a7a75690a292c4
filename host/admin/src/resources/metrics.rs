//! Counters and gauges in the Prometheus text format.

use crate::extract::LocalNode;
use crate::policy_status::without_effect;
use crate::{AdminState, Body};
use headwater_metadata::version;
use headwater_node_api::Phase;
use headwater_policy::Cause;
use http::{HeaderValue, Response, header};
use std::fmt::Write;

/// Get Prometheus metrics
#[utoipa::path(
    get,
    path = "/metrics",
    operation_id = "metrics",
    responses((status = 200, body = String, description = "All metrics of this node.")),
)]
pub async fn get(LocalNode(state): LocalNode) -> Response<Body> {
    let mut text = Text::default();
    node(&mut text, &state);
    raft(&mut text, &state);
    balance(&mut text, &state);
    policies(&mut text, &state);
    per_policy(&mut text, &state);
    super::tls_metrics::write(&mut text, &state.certificates);
    let (gauges, counters): (Vec<_>, Vec<_>) = state
        .frontend
        .counters()
        .all()
        .into_iter()
        .partition(|(name, _)| matches!(*name, "connections" | "live_readers"));
    for (name, value) in gauges {
        text.gauge(&format!("headwater_http_{name}"), &help(name), &[("", value)]);
    }
    text.counters("headwater_http", counters);
    text.counters("headwater_auth", state.frontend.auth_counters().all());
    text.counters("headwater_store", state.store.counters().snapshot().all());
    text.counters("headwater_moves", state.controller.movement.counters.snapshot().all());
    text.counters("headwater_subscriptions", state.subscriptions.counters().all());
    if let Some(streams) = state.streams.load_full() {
        text.gauge(
            "headwater_open_streams",
            "Streams open on this node.",
            &[("", streams.open_count() as u64)],
        );
        text.counters("headwater_stream", streams.counters().all());
        text.counters("headwater_wal", streams.wal().counters().all());
        let (objects, bytes) = streams.wal().backlog();
        text.gauge("headwater_wal_backlog_objects", "Uncommitted WAL objects.", &[("", objects)]);
        text.gauge("headwater_wal_backlog_bytes", "Uncommitted WAL bytes.", &[("", bytes)]);
    }
    let mut response = Response::new(Body::from(text.0));
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

fn node(text: &mut Text, state: &AdminState) {
    let view = state.metadata.view();
    let serving = matches!(*state.phase.borrow(), Phase::Serving(_));
    text.gauge("headwater_ready", "1 while registered and serving.", &[("", u64::from(serving))]);
    let memory = headwater_node_control::memory(&state.env);
    text.gauge("process_resident_memory_bytes", "Resident memory in bytes.", &[("", memory)]);
    let limit = state.store.memory().limit().unwrap_or(0);
    text.gauge("headwater_memory_limit_bytes", "The memory limit, or 0 if there is none.", &[("", limit)]);
    text.gauge("headwater_cluster_version", "The cluster version.", &[("", view.version().into())]);
    let help = "The newest cluster version that this node supports.";
    text.gauge("headwater_latest_version", help, &[("", version::LATEST.into())]);
    let help = "Index of the last log entry that this node knows to be archived in the store.";
    text.gauge("headwater_archived_index", help, &[("", state.metadata.archived())]);
    let help = "Log lines lost because stderr failed or was too slow.";
    text.counter("headwater_log_dropped_lines_total", help, &[("", headwater_env::stderr::dropped_lines())]);
    let totals = view.totals();
    text.gauge(
        "headwater_streams",
        "Streams of the cluster by ownership, as this node sees them.",
        &[
            ("ownership=\"unplaced\"", totals.unplaced),
            ("ownership=\"placed\"", totals.placed),
            ("ownership=\"opened\"", totals.opened),
            ("ownership=\"closed\"", totals.closed),
        ],
    );
    let assigned = view.assigned(state.node);
    text.gauge(
        "headwater_assigned_streams",
        "Streams assigned to this node.",
        &[("state=\"placed\"", assigned.placed), ("state=\"opened\"", assigned.opened)],
    );
    text.gauge("headwater_nodes", "Registered nodes.", &[("", view.sessions().count() as u64)]);
    let subscriptions = view.subscription_count() as u64;
    text.gauge("headwater_subscriptions", "Subscriptions of the cluster.", &[("", subscriptions)]);
    text.gauge("headwater_transfers", "Pending transfers.", &[("", view.transfer_count() as u64)]);
    text.gauge(
        "headwater_sessions_to_recover",
        "Ended sessions whose WAL has not been replayed yet.",
        &[("", view.unrecovered().count() as u64)],
    );
    text.gauge(
        "headwater_policy_without_effect",
        "1 while the active policy is not in effect on this node; `headwater cluster` shows the reason.",
        &[("", u64::from(without_effect(state, &view).is_some()))],
    );
    text.gauge(
        "headwater_policy_activated_index",
        "Log index of the last policy activation.",
        &[("", view.active_policy().index)],
    );
}

fn balance(text: &mut Text, state: &AdminState) {
    let (view, movement) = (state.metadata.view(), &state.controller.movement);
    let report = movement.balance();
    let violations = report.violations.map_or(0, |(_, found)| found.count);
    for (name, help, value) in [
        (
            "headwater_refused_streams",
            "Streams that the policy refused to place.",
            view.refused().len() as u64,
        ),
        ("headwater_policy_violations", "On the leader, open streams on a forbidden node.", violations),
        (
            "headwater_rebalance_auto",
            "1 while automatic rebalancing is on.",
            view.auto_rebalance().enabled.into(),
        ),
        ("headwater_rebalance_pending", "On the leader, planned automatic transfers.", report.auto.pending),
        (
            "headwater_rebalance_unstable_streams",
            "On the leader, streams for which the policy keeps changing its choice.",
            report.auto.unstable.count,
        ),
    ] {
        text.gauge(name, help, &[("", value)]);
    }
    let help = "Automatic transfers that this node completed as the leader.";
    text.counter("headwater_rebalance_moves_total", help, &[("", movement.automatic_transfers())]);
}

fn raft(text: &mut Text, state: &AdminState) {
    let status = state.metadata.status();
    text.gauge("headwater_raft_term", "Current term.", &[("", status.term)]);
    text.gauge("headwater_raft_leader", "1 on the leader.", &[("", u64::from(status.is_leader))]);
    let help = "1 while there is a quorum; without one no stream is created, placed or transferred.";
    text.gauge("headwater_raft_quorum", help, &[("", u64::from(status.quorum))]);
    text.gauge("headwater_raft_last_log", "Index of the last log entry.", &[("", status.last_log)]);
    text.gauge("headwater_raft_applied", "Index of the last applied entry.", &[("", status.applied)]);
    text.gauge("headwater_raft_voters", "Raft voters.", &[("", status.voters.len() as u64)]);
    text.gauge("headwater_raft_learners", "Raft learners.", &[("", status.learners.len() as u64)]);
    text.counters("headwater_raft", status.counters.all());
}

fn policies(text: &mut Text, state: &AdminState) {
    let counts = state.policies.counters();
    for (name, help, value) in [
        ("headwater_policy_placements_total", "Policy placement calls.", counts.placements),
        ("headwater_policy_routes_total", "Policy routing decisions, including cached ones.", counts.routes),
        ("headwater_policy_rejections_total", "Requests rejected by routing.", state.policies.rejections()),
        (
            "headwater_policy_route_micros_total",
            "Microseconds spent in policy routing calls.",
            counts.route_nanos / 1000,
        ),
        ("headwater_policy_compiled_total", "Components compiled.", counts.compiled),
        ("headwater_policy_code_found_total", "Compilation cache hits.", counts.code_found),
        ("headwater_policy_waits_total", "Times that placement waited for the host.", counts.waits),
        ("headwater_policy_routing_instances_total", "Routing instances created.", counts.routing_instances),
        (
            "headwater_policy_routing_discarded_total",
            "Routing instances discarded after a trap.",
            counts.routing_discarded,
        ),
    ] {
        text.counter(name, help, &[("", value)]);
    }
    let label =
        |decision: &str, cause: Cause| format!("decision=\"{decision}\",cause=\"{}\"", cause.as_str());
    let labels: Vec<_> = Cause::ALL
        .iter()
        .flat_map(|&cause| {
            [
                (label("placement", cause), counts.placement_fallback(cause)),
                (label("route", cause), counts.route_fallback(cause)),
            ]
        })
        .collect();
    text.counter(
        "headwater_policy_fallbacks_total",
        "Decisions that fell back to the built-in rule, by cause.",
        &borrowed(&labels),
    );
}

/// Per-policy series and this node's shadow evaluation results.
fn per_policy(text: &mut Text, state: &AdminState) {
    let view = state.metadata.view();
    let active = view.active_policy();
    let ready = state.policies.ready();
    let (mut compiled, mut faults) = (Vec::new(), Vec::new());
    for policy in view.policies() {
        let role = match Some(policy.digest) {
            it if it == Some(active.policy) => "active",
            it if it == active.shadow => "shadow",
            it if it == active.previous() => "previous",
            _ => "idle",
        };
        let digest = policy.digest.to_string();
        let (name, version, digest) = (&policy.name, &policy.version, &digest[..12]);
        let labels = format!("name=\"{name}\",version=\"{version}\",digest=\"{digest}\"");
        compiled.push((format!("{labels},state=\"{role}\""), u64::from(ready.contains(&policy.digest))));
        faults.push((labels, state.policies.faults(policy.digest)));
    }
    text.gauge("headwater_policy_ready", "1 for each policy compiled on this node.", &borrowed(&compiled));
    let help = "Decisions that fell back to the built-in rule because the policy failed.";
    text.counter("headwater_policy_faults_total", help, &borrowed(&faults));
    let Some((_, findings)) = state.policies.findings() else { return };
    let mut evaluated = Vec::new();
    for (decision, tally) in [("placement", &findings.placements), ("route", &findings.routes)] {
        evaluated.push((format!("decision=\"{decision}\",outcome=\"agreed\""), tally.agreed));
        for (kind, differences) in &tally.differed {
            evaluated.push((format!("decision=\"{decision}\",outcome=\"{kind}\""), differences.count));
        }
    }
    let help = "Decisions on this node that the shadow policy evaluated, by outcome.";
    text.counter("headwater_policy_shadow_judged_total", help, &borrowed(&evaluated));
    let help = "Decisions that the shadow policy skipped because its queue was full.";
    text.counter("headwater_policy_shadow_skipped_total", help, &[("", findings.skipped)]);
}

fn borrowed(series: &[(String, u64)]) -> Vec<(&str, u64)> {
    series.iter().map(|(labels, value)| (labels.as_str(), *value)).collect()
}

fn help(field: &str) -> String {
    format!("Number of {}.", field.replace('_', " "))
}

#[derive(Default)]
pub(super) struct Text(String);

impl Text {
    fn gauge(&mut self, name: &str, help: &str, series: &[(&str, u64)]) {
        self.family(name, help, "gauge", series);
    }

    fn counter(&mut self, name: &str, help: &str, series: &[(&str, u64)]) {
        self.family(name, help, "counter", series);
    }

    pub(super) fn family(&mut self, name: &str, help: &str, kind: &str, series: &[(&str, u64)]) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in series {
            let _ = match labels.is_empty() {
                true => writeln!(self.0, "{name} {value}"),
                false => writeln!(self.0, "{name}{{{labels}}} {value}"),
            };
        }
    }

    /// Writes one family per counter.
    fn counters(&mut self, prefix: &str, counters: Vec<(&str, u64)>) {
        for (name, value) in counters {
            // High-water marks are gauges: their rate is meaningless.
            let gauge_help = match name {
                "largest_group" => "Largest number of records in one flush.",
                "in_flight_max" => "Largest number of concurrent WAL uploads.",
                _ => "",
            };
            if !gauge_help.is_empty() {
                self.gauge(&format!("{prefix}_{name}"), gauge_help, &[("", value)]);
                continue;
            }
            self.counter(&format!("{prefix}_{name}_total"), &help(name), &[("", value)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_are_prometheus_text() {
        let mut text = Text::default();
        text.gauge("a", "What it is.", &[("", 1)]);
        text.counter("b_total", "How many.", &[("x=\"1\"", 2), ("x=\"2\"", 3)]);
        text.counters("c", vec![("sent", 4), ("in_flight_max", 5)]);
        assert_eq!(
            text.0,
            "# HELP a What it is.\n# TYPE a gauge\na 1\n\
             # HELP b_total How many.\n# TYPE b_total counter\nb_total{x=\"1\"} 2\nb_total{x=\"2\"} 3\n\
             # HELP c_sent_total Number of sent.\n# TYPE c_sent_total counter\nc_sent_total 4\n\
             # HELP c_in_flight_max Largest number of concurrent WAL uploads.\n\
             # TYPE c_in_flight_max gauge\nc_in_flight_max 5\n"
        );
    }
}
