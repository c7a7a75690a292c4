//! `headwater policy shadow`.

use super::activate::wait_for_compilation;
use super::deploy;
use super::files::read_config;
use super::manage::print_result;
use super::routes::TERMINAL_ROWS;
use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural};
use crate::output::{self, out, print_json, print_table};
use headwater_node_admin_api::policies::PolicyList;
use headwater_node_admin_api::routes::last_seen;
use headwater_node_admin_api::shadow::{
    ShadowClass, ShadowPolicy, ShadowReport, ShadowRequest, ShadowStart, Tally,
};
use headwater_node_env::Env;
use std::collections::BTreeMap;
use std::path::Path;

const PATH: &str = "/admin/policies/shadow";

pub(crate) async fn start(
    client: &AdminClient,
    env: &Env,
    policy: String,
    config_file: Option<&Path>,
    as_json: bool,
) -> anyhow::Result<()> {
    let cluster: PolicyList = decode(&client.get("/admin/policies").await?)?;
    let (digest, config) = if is_path(env, &cluster, &policy) {
        let release = deploy::push(client, env, &cluster, Path::new(&policy), config_file).await?;
        (release.digest, release.config)
    } else {
        (policy, config_file.map(|file| read_config(env, Some(file))).transpose()?)
    };
    wait_for_compilation(client, env, &digest).await?;

    let config = config.map(|config| config.text().to_owned());
    let body = client.submit(PATH, &ShadowRequest { digest, config }).await?;
    let ShadowPolicy { digest, name } = decode(&body)?;
    let message = format!("{name} is the shadow policy; see its results with `headwater policy shadow`");
    print_result(&body, &digest, &message, as_json);
    Ok(())
}

/// A stored policy takes precedence over a file or directory with its name.
fn is_path(env: &Env, cluster: &PolicyList, reference: &str) -> bool {
    let is_stored = cluster.policies.iter().any(|policy| policy.name == reference);
    let path = Path::new(reference);
    !is_stored
        && (reference.contains(['/', ':', '.']) || reference == "builtin" || env.disk.list(path).is_ok())
}

pub(crate) async fn show_or_stop(client: &AdminClient, stop: bool, as_json: bool) -> anyhow::Result<()> {
    let body = if stop { client.delete(PATH).await? } else { client.get(PATH).await? };
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let report: ShadowReport = decode(&body)?;
    if report.digest.is_none() {
        out!("no shadow policy");
        return Ok(());
    }

    let has_all_classes =
        report.since.as_ref().is_some_and(|it| it.iter().all(|start| start.age_seconds.is_some()));
    out!("{} on nodes {}", cell(report.name), cell(report.nodes));
    print_starts(&report.since.unwrap_or_default());
    print_tally("placements", report.placements.unwrap_or_default(), true);
    print_tally("routes", report.routes.unwrap_or_default(), !has_all_classes);
    print_classes(&report.classes.unwrap_or_default());
    out!("{} skipped under load", cell(report.skipped));
    Ok(())
}

fn print_starts(starts: &[ShadowStart]) {
    let mut nodes_by_start = BTreeMap::<String, Vec<u64>>::new();
    for start in starts {
        let text = match start.age_seconds {
            Some(_) => format!("counting began {}", last_seen(start.age_seconds)),
            None => "only totals and examples are known".to_owned(),
        };
        nodes_by_start.entry(text).or_default().push(start.node);
    }

    for (text, nodes) in nodes_by_start {
        out!("  on {} {}, {text}", if nodes.len() == 1 { "node" } else { "nodes" }, cell(&nodes));
    }
}

fn print_tally(label: &str, tally: Tally, with_examples: bool) {
    out!("{label}: {} evaluated, {} matched", tally.judged, tally.agreed);
    for (kind, differences) in tally.differed {
        out!("  {kind}: {}", differences.count);
        for example in differences.examples.into_iter().filter(|_| with_examples) {
            let [input, active, shadow] = [example.asked, example.decided, example.candidate].map(cell);
            out!("    {input}: {active}, shadow policy: {shadow}");
        }
    }
}

fn print_classes(classes: &[ShadowClass]) {
    if classes.is_empty() {
        return;
    }

    let limit = if output::is_terminal() { TERMINAL_ROWS } else { usize::MAX };
    let rows = Vec::from_iter(classes.iter().take(limit).map(row));
    print_table(&["OPERATION", "NAME", "CLIENT", "COUNT", "LAST SEEN", "ACTIVE", "SHADOW"], &rows);

    let omitted = (classes.len() - rows.len()) as u64;
    if omitted > 0 {
        note!("{}; to see all: headwater policy shadow | less", plural(omitted, "more row"));
    }
}

fn row(class: &ShadowClass) -> Vec<String> {
    let ShadowClass { operation, name, client, count, decided, candidate, .. } = class;
    let age = last_seen(Some(class.age_seconds));
    vec![cell(operation), cell(name), cell(client), cell(count), age, cell(decided), cell(candidate)]
}
