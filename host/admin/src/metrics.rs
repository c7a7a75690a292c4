//! `GET /metrics`: the counters of every crate and the figures of the view, as Prometheus text.

use super::Body;
use super::api::without_effect;
use crate::AdminState;
use headwater_node_api::Phase;
use headwater_policy::Cause;
use http::{HeaderValue, Response, header};
use std::fmt::Write;

/// The answer.
pub fn answer(parts: &AdminState) -> Response<Body> {
    let mut text = Text::default();
    node(&mut text, parts);
    raft(&mut text, parts);
    policies(&mut text, parts);
    each_policy(&mut text, parts);
    let (gauges, counters): (Vec<_>, Vec<_>) = parts
        .frontend
        .counters()
        .all()
        .into_iter()
        .partition(|(name, _)| matches!(*name, "connections" | "live_readers"));
    for (name, value) in gauges {
        text.gauge(&format!("headwater_http_{name}"), &help(name), &[("", value)]);
    }
    text.counters("headwater_http", counters);
    text.counters("headwater_store", parts.store.counters().snapshot().all());
    text.counters("headwater_moves", parts.controller.movement.counters.snapshot().all());
    text.counters("headwater_subscriptions", parts.subscriptions.counters().all());
    if let Some(streams) = parts.streams.load_full() {
        text.gauge("headwater_open_streams", "Streams open here.", &[("", streams.open_count() as u64)]);
        text.counters("headwater_stream", streams.counters().all());
        text.counters("headwater_wal", streams.wal().counters().all());
        let (pieces, bytes) = streams.wal().backlog();
        text.gauge("headwater_wal_backlog_objects", "Log objects not committed yet.", &[("", pieces)]);
        text.gauge("headwater_wal_backlog_bytes", "Bytes of log not committed yet.", &[("", bytes)]);
    }
    let mut answer = Response::new(Body::from(text.0));
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

fn node(text: &mut Text, parts: &AdminState) {
    let view = parts.metadata.view();
    let serving = matches!(*parts.phase.borrow(), Phase::Serving(_));
    text.gauge("headwater_ready", "1 while registered and serving.", &[("", u64::from(serving))]);
    let memory = headwater_node_control::memory(&parts.env);
    text.gauge("process_resident_memory_bytes", "Memory of this process.", &[("", memory)]);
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
    let assigned = view.assigned(parts.node);
    text.gauge(
        "headwater_assigned_streams",
        "Streams of this node.",
        &[("state=\"placed\"", assigned.placed), ("state=\"opened\"", assigned.opened)],
    );
    text.gauge("headwater_nodes", "Registered nodes.", &[("", view.sessions().count() as u64)]);
    let subscriptions = view.subscription_count() as u64;
    text.gauge("headwater_subscriptions", "Subscriptions of the cluster.", &[("", subscriptions)]);
    text.gauge("headwater_transfers", "Pending transfers.", &[("", view.transfer_count() as u64)]);
    text.gauge(
        "headwater_sessions_to_recover",
        "Ended sessions whose log is still to be replayed.",
        &[("", view.unrecovered().count() as u64)],
    );
    text.gauge(
        "headwater_policy_without_effect",
        "1 while the active policy does not decide on this node; `headwater cluster` says why.",
        &[("", u64::from(without_effect(parts, &view).is_some()))],
    );
    text.gauge(
        "headwater_policy_activated_index",
        "Log index since which the active policy decides.",
        &[("", view.active_policy().index)],
    );
}

fn raft(text: &mut Text, parts: &AdminState) {
    let status = parts.metadata.status();
    text.gauge("headwater_raft_term", "Current term.", &[("", status.term)]);
    text.gauge("headwater_raft_leader", "1 on the leader.", &[("", u64::from(status.is_leader))]);
    let help = "1 while a quorum can decide; without one nothing is created, placed or moved.";
    text.gauge("headwater_raft_quorum", help, &[("", u64::from(status.quorum))]);
    text.gauge("headwater_raft_last_log", "Last entry in the log.", &[("", status.last_log)]);
    text.gauge("headwater_raft_applied", "Last entry applied.", &[("", status.applied)]);
    text.gauge("headwater_raft_voters", "Members that vote.", &[("", status.voters.len() as u64)]);
    text.gauge("headwater_raft_learners", "Members that do not vote.", &[("", status.learners.len() as u64)]);
    text.counters("headwater_raft", status.counters.all());
}

fn policies(text: &mut Text, parts: &AdminState) {
    let counts = parts.policies.counters();
    for (name, help, value) in [
        ("headwater_policy_placements_total", "Placements asked of a policy.", counts.placements),
        ("headwater_policy_routes_total", "Routes asked of a policy.", counts.routes),
        (
            "headwater_policy_route_micros_total",
            "Time that routes took in a policy.",
            counts.route_nanos / 1000,
        ),
        ("headwater_policy_compiled_total", "Components compiled.", counts.compiled),
        (
            "headwater_policy_code_found_total",
            "Components whose compiled code was on the disk.",
            counts.code_found,
        ),
        ("headwater_policy_waits_total", "Times that placement waited for the host.", counts.waits),
        ("headwater_policy_routing_instances_total", "Instances made for routing.", counts.routing_instances),
        (
            "headwater_policy_routing_discarded_total",
            "Instances thrown away after a trap.",
            counts.routing_discarded,
        ),
    ] {
        text.counter(name, help, &[("", value)]);
    }
    let label = |what: &str, cause: Cause| format!("decision=\"{what}\",cause=\"{}\"", cause.as_str());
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
        "Decisions that the native rule made instead of the policy, by cause.",
        &borrowed(&labels),
    );
}

/// One series for each policy, and what the shadow finds here.
fn each_policy(text: &mut Text, parts: &AdminState) {
    let view = parts.metadata.view();
    let active = view.active_policy();
    let ready = parts.policies.ready();
    let (mut compiled, mut faults) = (Vec::new(), Vec::new());
    for policy in view.policies() {
        let state = match Some(policy.digest) {
            it if it == Some(active.policy) => "active",
            it if it == active.shadow => "shadow",
            it if it == active.previous() => "previous",
            _ => "idle",
        };
        let digest = policy.digest.to_string();
        let (name, version, digest) = (&policy.name, &policy.version, &digest[..12]);
        let labels = format!("name=\"{name}\",version=\"{version}\",digest=\"{digest}\"");
        compiled.push((format!("{labels},state=\"{state}\""), u64::from(ready.contains(&policy.digest))));
        faults.push((labels, parts.policies.faults(policy.digest)));
    }
    text.gauge("headwater_policy_ready", "1 for each policy that is compiled here.", &borrowed(&compiled));
    let help = "Decisions that the native rule had to make for a policy that failed.";
    text.counter("headwater_policy_faults_total", help, &borrowed(&faults));
    let Some((_, findings)) = parts.policies.findings() else { return };
    let mut judged = Vec::new();
    for (what, tally) in [("placement", &findings.placements), ("route", &findings.routes)] {
        judged.push((format!("decision=\"{what}\",outcome=\"agreed\""), tally.agreed));
        for (kind, differences) in &tally.differed {
            judged.push((format!("decision=\"{what}\",outcome=\"{kind}\""), differences.count));
        }
    }
    let help = "Decisions of this node that the shadow policy was asked about, by what it says.";
    text.counter("headwater_policy_shadow_judged_total", help, &borrowed(&judged));
    let help = "Decisions that it was not asked about, because there were too many.";
    text.counter("headwater_policy_shadow_skipped_total", help, &[("", findings.skipped)]);
}

fn borrowed(series: &[(String, u64)]) -> Vec<(&str, u64)> {
    series.iter().map(|(labels, value)| (labels.as_str(), *value)).collect()
}

fn help(field: &str) -> String {
    format!("Number of {}.", field.replace('_', " "))
}

#[derive(Default)]
struct Text(String);

impl Text {
    fn gauge(&mut self, name: &str, help: &str, series: &[(&str, u64)]) {
        self.family(name, help, "gauge", series);
    }

    fn counter(&mut self, name: &str, help: &str, series: &[(&str, u64)]) {
        self.family(name, help, "counter", series);
    }

    fn family(&mut self, name: &str, help: &str, kind: &str, series: &[(&str, u64)]) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in series {
            let _ = match labels.is_empty() {
                true => writeln!(self.0, "{name} {value}"),
                false => writeln!(self.0, "{name}{{{labels}}} {value}"),
            };
        }
    }

    /// Counters with their names.
    fn counters(&mut self, prefix: &str, counters: Vec<(&str, u64)>) {
        for (name, value) in counters {
            // The most that there was at a time: no rate can be made of it.
            let most = match name {
                "largest_group" => "Most records that one flush has made durable.",
                "in_flight_max" => "Most objects of the log on their way at a time.",
                _ => "",
            };
            if !most.is_empty() {
                self.gauge(&format!("{prefix}_{name}"), most, &[("", value)]);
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
             # HELP c_in_flight_max Most objects of the log on their way at a time.\n\
             # TYPE c_in_flight_max gauge\nc_in_flight_max 5\n"
        );
    }
}
