//! `headwater rebalance`.

use super::wait::POLL_INTERVAL;
use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural};
use crate::output::{out, print_json, print_table, show};
use anyhow::ensure;
use headwater_node_admin_api::rebalance::{
    PlannedTransfer, RebalancePlan, RebalanceProgress, RebalanceRequest,
};
use headwater_node_env::Env;
use serde_json::json;

const PATH: &str = "/admin/rebalance";

/// Prints the plan and, unless this is a dry run, waits for its transfers.
pub(crate) async fn run(client: &AdminClient, env: &Env, dry_run: bool, as_json: bool) -> anyhow::Result<()> {
    let body = client.submit(PATH, &RebalanceRequest { dry_run, plan: None }).await?;
    if dry_run && as_json {
        print_json(&body);
        return Ok(());
    }
    let plan: RebalancePlan = decode(&body)?;
    if !as_json {
        print_plan(&plan);
    }
    if plan.blocked > 0 {
        note!("{} cannot move: no permitted node is available", plural(plan.blocked, "stream"));
    }
    if dry_run { Ok(()) } else { wait(client, env, plan.planned, as_json).await }
}

fn print_plan(plan: &RebalancePlan) {
    let row = |PlannedTransfer { stream, from, to, reason }: &PlannedTransfer| {
        vec![cell(stream), cell(from), cell(to), cell(reason)]
    };
    if !plan.moves.is_empty() {
        print_table(&["STREAM", "FROM", "TO", "REASON"], &plan.moves.iter().map(row).collect::<Vec<_>>());
    }
    out!("{}", plural(plan.planned, "move"));
}

async fn wait(client: &AdminClient, env: &Env, planned: u64, as_json: bool) -> anyhow::Result<()> {
    let mut last = None;
    loop {
        let body = client.poll(PATH).await?;
        let progress: RebalanceProgress = decode(&body)?;
        // Only the node that started a rebalance tracks its progress.
        ensure!(
            progress.planned == planned,
            "cannot track the rebalance: a different node responded or a new rebalance started; \
             point --admin at a single node"
        );
        if last.as_ref() != Some(&progress) {
            note!("{} of {planned} moved", progress.done);
        }
        if !progress.running {
            show(&body, as_json);
            ensure!(
                progress.done == planned,
                "rebalance incomplete: {}; run the command again to continue",
                json!(progress.failed)
            );
            return Ok(());
        }
        last = Some(progress);
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockServer;

    /// The admin URL may be a load balancer.
    #[tokio::test(start_paused = true)]
    async fn progress_from_another_node_is_not_completion() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        let env = server.client_env();
        let serve = async {
            server.respond_json(&json!({ "planned": 2, "moves": [], "dry_run": false })).await;
            server.respond_json(&json!({ "running": false, "planned": 0, "done": 0, "failed": {} })).await;
        };
        let (result, ()) = tokio::join!(run(&client, &env, false, true), serve);
        let error = result.unwrap_err().to_string();
        assert!(error.contains("a different node responded"), "{error}");
    }
}
