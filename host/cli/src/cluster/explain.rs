//! `headwater explain`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, sanitize, short_digest};
use crate::output::{out, print_file, print_json, print_table};
use crate::paths;
use crate::tenants;
use headwater_node_admin_api::explain::{
    Decider, DecisionQuery, DecisionScenario, ExplainQuery, Explanation, NodeExplanation, NodeVerdict,
    PlacementDecision, PlacementEvent,
};
use headwater_node_protocol::time;

pub(crate) async fn run(
    client: &AdminClient,
    name: &str,
    node: Option<u64>,
    as_json: bool,
) -> anyhow::Result<()> {
    let query = ExplainQuery { stream: paths::stream(name), node };
    let body = client.get(&format!("/admin/explain?{query}")).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }

    let Explanation { stream, labels, chosen, history, now, violation, group, node, rejections } =
        decode(&body)?;
    out!("stream    {}", sanitize(&stream.name));
    if !labels.is_empty() {
        out!("labels    {}", tenants::labels::describe(&labels));
    }
    match (stream.owner, stream.last_owner) {
        (Some(node), _) => out!("owner     node {node} ({})", cell(stream.ownership)),
        (None, Some(node)) => out!("owner     none (last on node {node})"),
        (None, None) => out!("owner     none"),
    }
    if let Some(group) = group {
        let home = group.home.map(|node| format!(", home on node {node}")).unwrap_or_default();
        out!("group     {} ({} placed or open{home})", sanitize(&group.prefix), group.streams);
    }
    if let Some(transfer) = stream.transfer {
        out!("transfer  pending, to node {}", transfer.target);
    }
    if let Some(reason) = violation {
        out!("violation {}", sanitize(&reason));
    }
    for rejection in rejections {
        out!("rejected  {}", sanitize(&rejection.to_string()));
    }

    print_decision("decided", chosen.map(|event| event.decision), "no decision is recorded");
    let preferred = now.as_ref().and_then(|decision| decision.node);
    print_decision("now", now, "unknown: this node cannot run the policy yet");
    if let Some(node) = node {
        print_node(node, preferred);
    }

    if !history.is_empty() {
        out!("");
        let rows: Vec<_> = history.iter().map(row).collect();
        print_table(&["TIME", "INDEX", "TRIGGER", "FROM", "TO", "BY", "REASON"], &rows);
    }
    Ok(())
}

pub(crate) async fn export(
    client: &AdminClient,
    name: &str,
    index: Option<u64>,
    as_json: bool,
) -> anyhow::Result<()> {
    let query = DecisionQuery { stream: paths::stream(name), index };
    let body = client.get(&format!("/admin/explain/scenario?{query}")).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let DecisionScenario { scenario, exact, .. } = decode(&body)?;
    print_file(&scenario);
    if !exact {
        note!(
            "The exact input of this decision is not recorded. The scenario has the nodes and configuration of \
             that time, without traffic or groups, and accepts any result."
        );
    }
    Ok(())
}

fn print_decision(label: &str, decision: Option<PlacementDecision>, otherwise: &str) {
    let Some(decision) = decision else { return out!("{label:<9} {otherwise}") };
    let result = decision.node.map_or_else(|| "refused".to_owned(), |node| format!("node {node}"));
    let policy = format!(
        "{} {} ({}, active from index {})",
        sanitize(&decision.policy),
        cell(&decision.version),
        short_digest(&decision.digest),
        decision.activated_index
    );
    match decision.by {
        Decider::Operator => out!("{label:<9} {result}, by an operator ({})", cell(decision.trigger)),
        Decider::Receiver => out!("{label:<9} {result}, by that node itself, not by the policy"),
        Decider::Native if decision.version.is_none() => {
            out!("{label:<9} {result}, by lowest assigned/slots")
        }
        Decider::Native => out!("{label:<9} {result}, by lowest assigned/slots under {policy}"),
        _ => out!("{label:<9} {result}, by {policy}"),
    }
    if let Some(reason) = decision.reason {
        out!("          {}", sanitize(&reason));
    }
}

/// `preferred` is the node that the policy would choose among all candidates.
fn print_node(NodeExplanation { id, verdict, reason }: NodeExplanation, preferred: Option<u64>) {
    let answer = match (verdict, preferred) {
        (NodeVerdict::NoCandidate, _) => "is no candidate".to_owned(),
        (NodeVerdict::Refused, _) => "is refused by the policy".to_owned(),
        (NodeVerdict::Failed, _) => "makes the policy fail when it is offered alone".to_owned(),
        (NodeVerdict::Permitted, Some(other)) if other != id => {
            format!("is permitted when it is offered alone, but the policy prefers node {other}")
        }
        (other, _) => format!("is {other}"),
    };
    out!("{:<9} {answer}", format!("node {id}"));
    if let Some(reason) = reason {
        out!("          {}", sanitize(&reason));
    }
}

fn row(PlacementEvent { index, at_ms, from, decision }: &PlacementEvent) -> Vec<String> {
    let PlacementDecision { node, trigger, by, reason, policy, activated_index, .. } = decision;
    let by =
        if *by == Decider::Policy { format!("{}@{activated_index}", sanitize(policy)) } else { cell(by) };
    let to = node.map_or_else(|| "refused".to_owned(), cell);
    vec![time::format(*at_ms), cell(index), cell(trigger), cell(from), to, by, cell(reason)]
}
