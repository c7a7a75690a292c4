//! `headwater doctor --survive`: reports the outages that the cluster would not survive as problems.

use super::outages::reasons;
use crate::client::AdminClient;
use crate::output::format::plural;
use headwater_node_admin_api::diagnosis::{ClusterProblem, Severity};
use headwater_node_admin_api::outages::{Outage, Survive};
use headwater_node_admin_api::rehearsal::{Rehearsal, RehearsalRequest};
use headwater_node_env::Env;

const ADD_A_NODE: &str = "add or label a node that the policy permits for them, or relax the policy";

pub(crate) async fn problems(client: &AdminClient, env: &Env, survive: Survive) -> Vec<ClusterProblem> {
    let request = RehearsalRequest { survive: Some(survive), ..RehearsalRequest::default() };
    let rehearsal = match super::run_active(client, env, &request, true).await {
        Ok(rehearsal) => rehearsal,
        // An outage that was not tried must not count as survived.
        Err(cause) => {
            return vec![error(
                "outage_not_rehearsed",
                None,
                format!("{cause:#}"),
                "correct that, and try again",
            )];
        }
    };
    let required = rehearsal.outages.iter().filter(|outage| outage.is_among(survive));
    already_stranded(&rehearsal).into_iter().chain(required.flat_map(problems_of)).collect()
}

/// Outages omit these streams, so a rule would pass again once it has lost its last node.
fn already_stranded(rehearsal: &Rehearsal) -> Option<ClusterProblem> {
    let stranded = rehearsal.streams.saturating_sub(rehearsal.outages.first()?.streams);
    let streams = plural(rehearsal.streams, "sampled stream");
    let mut message = format!("even without an outage, the policy has no node for {stranded} of {streams}");
    message.extend(rehearsal.warnings.first().map(|warning| format!("; it warns: {warning}")));
    (stranded > 0).then(|| error("outage_strands_streams", None, message, ADD_A_NODE))
}

fn problems_of(outage: &Outage) -> Vec<ClusterProblem> {
    let Outage { lost, stranded, fallbacks, .. } = outage;
    let node = outage.nodes.first().copied().filter(|_| outage.zone.is_none());
    let streams = plural(outage.streams, "sampled stream");
    let mut problems = Vec::new();
    if outage.loses_quorum {
        let message = format!("the loss of {lost} would take the quorum, so no stream could fail over");
        let remedy = match outage.zone {
            Some(_) => "run voters in at least three zones",
            None => "run at least three voters, and start or remove those that are down",
        };
        problems.push(error("outage_loses_quorum", node, message, remedy));
    }
    if *stranded > 0 {
        let mut message = format!("the loss of {lost} would leave {stranded} of {streams} without a node");
        message.extend(reasons(outage).iter().map(|reason| format!("; {}", reason.trim_start())));
        problems.push(error("outage_strands_streams", node, message, ADD_A_NODE));
    }
    if *fallbacks > 0 {
        let message = format!("after the loss of {lost}, the policy would fail on {fallbacks} of {streams}");
        let remedy = "correct the policy; `headwater policy log` lists the failed calls";
        problems.push(error("outage_breaks_policy", node, message, remedy));
    }
    problems
}

fn error(code: &str, node: Option<u64>, message: String, remedy: &str) -> ClusterProblem {
    ClusterProblem {
        code: code.to_owned(),
        severity: Severity::Error,
        node,
        message,
        remedy: remedy.to_owned(),
        stale: false,
    }
}
