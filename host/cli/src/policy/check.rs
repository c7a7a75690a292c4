//! `headwater policy check`: validates and describes a component.

use super::files::console;
use crate::output::format::sanitize;
use crate::output::{out, print_json};
use anyhow::Context;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::{FuelBudget, Report, Trial};
use serde_json::json;

/// Checks a component for a cluster of this many nodes.
pub(crate) fn run(
    component: &[u8],
    config: Option<&Config>,
    nodes: usize,
    env: &Env,
    as_json: bool,
) -> anyhow::Result<Exit> {
    let (report, cost) =
        headwater_node_policy::check(component, config, nodes, Some(console("")), &*env.clock)?;
    let has_reports = report.has_reports();
    let Report { description, needs_request, headers, missing_config, .. } = report;
    let total_fuel = report.place_fuel + cost.map_or(0, |cost| cost.load_fuel);
    let digest = headwater_node_policy::digest_of(component).to_string();
    let limits = headwater_node_policy::Limits::STANDARD;
    let budget = FuelBudget::of(component)?;
    let place_limit = budget.scale(limits.place_fuel(nodes.max(1) * 10));
    let route_limit = budget.scale(limits.route_fuel);

    let warnings = match config {
        Some(config) if has_reports => {
            let findings = Trial::load(component, config)?.report(config);
            findings.check().context("invalid rules")?;
            findings.warnings
        }
        _ => Vec::new(),
    };
    warnings.iter().for_each(|warning| note!("warning: {}", sanitize(warning)));

    if as_json {
        print_json(&json!({
            "name": description.name,
            "version": description.version,
            "summary": description.summary,
            "needs": { "labels": description.needs.labels, "load": description.needs.load, "request": needs_request },
            "headers": headers,
            "stream_labels": { "place": report.label_keys.place, "route": report.label_keys.route },
            "missing_config": missing_config,
            "warnings": warnings,
            "digest": digest,
            "exports": report.exports,
            "size": report.size,
            "place_fuel": { "used": report.place_fuel, "limit": place_limit },
            "load_fuel": cost.map(|cost| json!({ "used": cost.load_fuel, "limit": cost.load_limit })),
            "total_place_fuel": total_fuel,
            "placements_per_second": cost.map(|cost| cost.placements_per_second()),
            "route_fuel": { "used": report.route_fuel, "limit": route_limit },
            "fuel_budget": budget.scale(1),
        }));
        return Ok(Exit::Done);
    }

    out!("{} {}: {}", description.name, description.version, description.summary);
    out!("digest       {digest}");
    out!("size         {} bytes of {}", report.size, headwater_node_policy::MAX_COMPONENT_BYTES);
    out!("exports      {}", report.exports.join(", "));
    let inputs = [
        ("labels", description.needs.labels),
        ("load", description.needs.load),
        ("request", needs_request),
        ("stream labels", !report.label_keys.is_empty()),
    ];
    let needs = Vec::from_iter(inputs.into_iter().filter_map(|(input, needed)| needed.then_some(input)));
    out!("needs        {}", if needs.is_empty() { "nothing".to_owned() } else { needs.join(", ") });
    if !headers.is_empty() {
        out!("headers      {}", headers.join(", "));
    }
    for (decision, keys) in [("place", &report.label_keys.place), ("route", &report.label_keys.route)] {
        if !keys.is_empty() {
            out!("{decision} reads  the stream labels {}", keys.join(", "));
        }
    }
    if budget != FuelBudget::STANDARD {
        out!("fuel budget  {budget} times the standard");
    }

    if let Some(message) = missing_config {
        out!("placement and routing are untested without --config: {message}");
        return Ok(Exit::Done);
    }

    out!("place        {} fuel of {place_limit}", report.place_fuel);
    if let Some(cost) = cost {
        out!("load         {} fuel of {}, before each placement", cost.load_fuel, cost.load_limit);
        out!("total        {total_fuel} fuel per placement");
        out!("rate         up to {} placements per second on this CPU", cost.placements_per_second());
    }
    out!("route        {} fuel of {route_limit}", report.route_fuel);
    out!("no imports; deterministic across fresh instances and two engines");
    Ok(Exit::Done)
}
