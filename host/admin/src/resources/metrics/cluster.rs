//! Metrics of the cluster's metadata, as this node sees it, and of transfers.

use super::Scrape;
use crate::{AdminState, set_aside};
use headwater_node_metadata::{NodeId, View};
use std::collections::BTreeSet;

pub(crate) fn collect(scrape: &mut Scrape, state: &AdminState) {
    let view = state.metadata.view();
    for (name, help, value) in [
        ("headwater_cluster_version", "The cluster version, which an upgrade raises.", view.version().into()),
        ("headwater_nodes", "Nodes that have a live session.", view.sessions().count() as u64),
        ("headwater_subscriptions", "Subscriptions of the cluster.", view.subscription_count() as u64),
        (
            "headwater_subscriptions_failing",
            "Subscriptions whose last three or more wakes could not be delivered.",
            crate::diagnosis::failing_subscriptions(&view).count() as u64,
        ),
        ("headwater_transfers", "Pending stream transfers of the cluster.", view.transfer_count() as u64),
        (
            "headwater_retained_bytes",
            "Committed bytes that the cluster's streams retain.",
            view.usage("").bytes,
        ),
        (
            "headwater_sessions_to_recover",
            "Ended sessions whose WAL has not been replayed yet.",
            view.unrecovered().count() as u64,
        ),
        (
            "headwater_damaged_streams",
            "Streams with a data loss that no operator has accepted.",
            view.damaged().len() as u64,
        ),
        (
            "headwater_refused_streams",
            "Streams that the policy refused to place.",
            view.refused().len() as u64,
        ),
    ] {
        scrape.gauge(name, help).set(value);
    }

    streams(scrape, state, &view);
    balance(scrape, state, &view);
    health(scrape, &view, &state.metadata.present_nodes(), state.node, state.env.now_ms());
}

/// Includes other nodes, because one that is cut off may not learn that it is set aside.
fn health(scrape: &mut Scrape, view: &View, present: &BTreeSet<NodeId>, here: NodeId, now_ms: u64) {
    let nodes = present.iter().map(|node| (*node, view.set_aside(*node).map(set_aside::describe)));
    let nodes: Vec<_> = nodes.filter(|(id, verdict)| *id == here || verdict.is_some()).collect();
    let help = "1 for each node that is set aside. A node that is not set aside reports 0 for itself.";
    let mut series = scrape.gauge("headwater_node_set_aside", help);
    for (id, verdict) in &nodes {
        let (grade, evidence) =
            verdict.as_ref().map_or(("healthy", "none"), |it| (it.grade.as_str(), it.evidence.as_str()));
        let id = id.to_string();
        series.add(
            &[("node_id", id.as_str()), ("grade", grade), ("evidence", evidence)],
            verdict.is_some().into(),
        );
    }
    let mut series =
        scrape.gauge("headwater_node_set_aside_seconds", "Time since the node was set aside, or 0.");
    for (id, verdict) in &nodes {
        let seconds = verdict.as_ref().map_or(0, |it| now_ms.saturating_sub(it.since) / 1_000);
        series.add(&[("node_id", &id.to_string())], seconds);
    }
}

fn streams(scrape: &mut Scrape, state: &AdminState, view: &View) {
    let totals = view.totals();
    let assigned = view.assigned(state.node);
    let help = "Streams of the cluster by ownership; closed means released by the owner.";
    let mut streams = scrape.gauge("headwater_streams", help);
    streams.add(&[("ownership", "unplaced")], totals.unplaced);
    streams.add(&[("ownership", "placed")], totals.placed);
    streams.add(&[("ownership", "opened")], totals.opened);
    streams.add(&[("ownership", "closed")], totals.released);
    let mut streams = scrape.gauge("headwater_assigned_streams", "Streams assigned to this node.");
    streams.add(&[("state", "placed")], assigned.placed);
    streams.add(&[("state", "opened")], assigned.opened);
}

fn balance(scrape: &mut Scrape, state: &AdminState, view: &View) {
    let movement = &state.controller.movement;
    let report = movement.balance();
    let violations = report.violations.map_or(0, |(_, found)| found.count);
    for (name, help, value) in [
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
        scrape.gauge(name, help).set(value);
    }
    let help = "Automatic transfers that this node completed as the leader.";
    scrape.counter("headwater_rebalance_moves_total", help).set(movement.automatic_transfers());
    scrape.fields("headwater_moves", movement.counters.snapshot().described());
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::health::{Evidence, Grade};
    use headwater_node_metadata::testing::{Cluster, session};
    use headwater_node_metadata::{Command, Entry, Outcome, version};

    #[test]
    fn a_node_reports_itself_and_those_that_are_set_aside() {
        let mut cluster = Cluster::default();
        (1..=3).for_each(|node| cluster.register(session(node, 10)));
        cluster.apply(Entry::Upgrade(version::LATEST));
        let command = Command::SetHealth {
            session: session(3, 10),
            grade: Grade::Unfit,
            evidence: Evidence::LaggingLog,
        };
        assert!(matches!(cluster.propose(session(1, 10), command), Outcome::Applied(_)));
        let view = cluster.state.view();
        let mut scrape = Scrape::default();
        health(
            &mut scrape,
            &view,
            &[1, 2, 3].map(NodeId).into(),
            NodeId(1),
            view.set_aside(NodeId(3)).unwrap().since_ms + 42_000,
        );
        let expected = [
            r#"headwater_node_set_aside{node_id="1",grade="healthy",evidence="none"} 0"#,
            r#"headwater_node_set_aside{node_id="3",grade="unfit",evidence="lagging_log"} 1"#,
            r#"headwater_node_set_aside_seconds{node_id="1"} 0"#,
            r#"headwater_node_set_aside_seconds{node_id="3"} 42"#,
        ];
        assert_eq!(Vec::from_iter(scrape.into_text().lines().filter(|it| !it.starts_with('#'))), expected);
    }
}
