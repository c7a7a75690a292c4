//! Reports the rules that a change without a rehearsal has lifted.

use super::rehearsal::{compare, known_requests};
use crate::{AdminState, Problem};
use headwater_node_admin_api::policies::ActivePolicy;
use headwater_node_admin_api::rehearsal::SampleCursor;
use headwater_node_admin_api::stream_groups;
use headwater_node_metadata::View;
use headwater_node_policy::ClassFilter;
use headwater_node_rehearsal::{self as rehearsal, Findings};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(2500);
/// How long the nodes may take to send their requests.
const REPORT_TIMEOUT: Duration = Duration::from_millis(400);
/// For the streams, and again for the requests.
const COMPARISON_TIME: Duration = Duration::from_millis(800);

/// Adds what the active policy permits that the one of `before` did not. The change stands whatever happens here.
pub(crate) async fn report(state: &AdminState, before: &View, active: &mut ActivePolicy) {
    if !before.is_enforced() {
        return;
    }

    match state.env.timeout(TIMEOUT, find(state, before)).await {
        Some(Ok(findings)) => {
            if findings.iter().any(|it| it.remaining > 0) {
                active.warnings.push("time ran out, so the change may have lifted more rules".to_owned());
            }
            for found in findings {
                let lines = [found.lifted, stream_groups::lifted(&found.stream_groups)].concat();
                active.lifted.extend(lines.iter().map(|line| in_the_past(line)));
            }
        }
        Some(Err(_)) | None => {
            active.warnings.push("cannot tell which rules the change has lifted".to_owned())
        }
    }
}

async fn find(state: &AdminState, before: &View) -> Result<[Findings; 2], Problem> {
    headwater_node_env::fail_point!("policy.lifted");
    let now = state.metadata.view();
    let after = before.with_policy(now.active_policy().policy, now.policy_settings().clone());

    let reports = state.env.timeout(REPORT_TIMEOUT, state.peers.request_classes(&ClassFilter::All)).await;
    let known = known_requests(state, reports.unwrap_or_default());
    let requests =
        compare(state, before, &after, COMPARISON_TIME, move |policies, before, after, has_time| {
            rehearsal::requests(policies, before, after, &known, SampleCursor::default(), has_time)
        });
    let requests = requests.await?.map_err(|error| Problem::conflict(error.to_string()))?;

    let streams = compare(state, before, &after, COMPARISON_TIME, |policies, before, after, has_time| {
        rehearsal::lifted_constraints(policies, before, after, &|_| true, has_time)
    });
    Ok([requests, streams.await?])
}

/// A rehearsal speaks of the rules as active, but these have been replaced.
fn in_the_past(line: &str) -> String {
    let line = line.replacen(", which are rejected now: ", ", which were rejected: ", 1);
    line.replacen(", which is forbidden now: ", ", which was forbidden: ", 1)
}
