//! `headwater policy history`: exports a node's recent decisions.

use crate::client::{AdminClient, decode};
use crate::output::{print_file, print_json};
use anyhow::Context;
use headwater_node_admin_api::placements::PlacementHistory;
use serde_json::json;

pub(crate) async fn run(client: &AdminClient, as_scenarios: bool, as_json: bool) -> anyhow::Result<()> {
    if !as_scenarios {
        print_json(&client.get("/admin/placements").await?);
        return Ok(());
    }

    let history: PlacementHistory = decode(&client.get("/admin/placements?scenario=true").await?)?;
    let scenario = history.scenario.context(
        "cannot print scenarios: this node has no decision of the active policy and configuration yet. A stream is \
         placed when it is first used",
    )?;
    match as_json {
        true => print_json(&json!({ "scenario": scenario })),
        false => print_file(&scenario),
    }
    Ok(())
}
