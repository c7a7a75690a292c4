//! `headwater policy forecast`.

use super::bars::bar;
use super::report::{BAR_WIDTH, print_names_hint, warnings};
use crate::client::{AdminClient, decode};
use crate::output::format::cell;
use crate::output::{out, print_json, table};
use crate::paths;
use headwater_node_admin_api::simulation::{SimulatedNode, Simulation, SimulationRequest};

pub(crate) async fn run(
    client: &AdminClient,
    policy: &str,
    config: Option<String>,
    streams: u64,
    names: Option<&str>,
    as_json: bool,
) -> anyhow::Result<()> {
    let request =
        SimulationRequest { streams, config, names: names.map(paths::stream), ..Default::default() };
    let body = client.submit(&format!("{}/simulate", paths::admin_policy(policy)), &request).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    out!("{}", render(&decode(&body)?).trim_end());
    print_names_hint(names);
    Ok(())
}

fn render(forecast: &Simulation) -> String {
    let max = forecast.nodes.iter().map(|node| node.gets).max().unwrap_or(0);
    let row = |node: &SimulatedNode| {
        let bar = bar(node.gets as f64, max as f64, BAR_WIDTH);
        vec![cell(node.id), cell(node.slots), cell(node.assigned), cell(node.gets), bar]
    };
    let rows: Vec<_> = forecast.nodes.iter().map(row).collect();
    let mut text = table::render(&["NODE", "SLOTS", "HAS", "GETS", ""], &rows);
    let fallbacks = forecast.fallbacks.iter().map(|(cause, count)| (cause.as_str(), *count));
    text.extend(warnings(forecast.unplaced, fallbacks).into_iter().map(|line| line + "\n"));
    text.extend(forecast.problems.iter().map(|problem| cell(problem) + "\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_unplaced_streams_and_fallbacks() {
        let nodes =
            [1, 2].map(|id| SimulatedNode { id, slots: 1, draining: false, assigned: 4, gets: 3 }).into();
        let clean = Simulation {
            digest: String::new(),
            streams: 6,
            nodes,
            unplaced: 0,
            fallbacks: [].into(),
            problems: Vec::new(),
        };
        let table = render(&clean);
        assert_eq!(table.lines().count(), 3, "{table}");
        let faulty = Simulation { unplaced: 1, fallbacks: [("trap".to_owned(), 6)].into(), ..clean };
        let warnings = "1 stream unplaced: no eligible node\nfell back to the native rule 6 times: trap\n";
        assert_eq!(render(&faulty), table + warnings);
    }
}
