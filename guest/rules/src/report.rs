//! Describes the rules to the host, with those that would not hold.
//!
//! Such rules are no error of `configure`, so that a stored configuration always loads.

use crate::document::{self, Lines, Result, Value};
use crate::list::List;
use crate::place::Rule;
use crate::route_checks::{self, Route};
use crate::{Rules, network, operations, place_checks, selector, warnings, when};
use headwater_policy_sdk::v3::report::{Finding, PlacementRule, Report, RouteRule};

/// Characters without width, which come along with copied text.
const INVISIBLE: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

/// `rules` must be compiled from `text`.
pub fn describe(rules: &Rules, text: &str) -> Result<Report> {
    let root = document::parse(text)?;
    let [place, route] = Value::root(text, &root).fields(["place", "route"])?;
    let lines = Lines::of(text);

    let mut placements = Vec::new();
    for rule in document::rules(place, usize::MAX)? {
        placements.push(PlacementRule { line: lines.find(rule), path: path_of(rule)? });
    }
    let mut routes = Vec::new();
    for rule in document::rules(route, usize::MAX)? {
        routes.push(read_route(rule, lines.find(rule))?);
    }

    let mut errors = Vec::from_iter(warnings::placeholders(rules.placeholders()));
    let dropped = place_checks::dropped_requirements(rules.placement());
    let hidden = Rule::all(rules.placement()).filter_map(place_checks::hidden);
    for (rule, message) in dropped.into_iter().chain(hidden) {
        errors.push(Finding { line: placements[rule.index].line, message });
    }
    errors.extend(placements.iter().filter_map(|rule| stray_space(rule.line, &rule.path)));
    errors.extend(routes.iter().filter_map(|route| stray_space(route.rule.line, &route.rule.path)));

    let mut report = Report { placements, errors, routes_are_complete: true, ..Report::default() };
    route_checks::check(rules.routing(), &routes, &mut report);
    report.routes = routes.into_iter().map(|route| route.rule).collect();
    Ok(report)
}

/// The prefix or pattern as it is written.
fn path_of(rule: Value) -> Result<String> {
    let path = rule.get("prefix").or_else(|| rule.get("pattern"));
    Ok(path.map_or(Ok("/"), Value::string)?.to_owned())
}

fn read_route(value: Value, line: u32) -> Result<Route> {
    let text = |key| value.get(key).map(Value::string).transpose();
    let mut rule = RouteRule {
        line,
        path: path_of(value)?,
        operations: operations::parse(value.get("operations"))?
            .iter()
            .map(|it| operations::ALL[*it])
            .collect(),
        clients: Vec::new(),
        when: when::conditions(List(&selector::compile(value.get("when"))?)),
        rejects: text("action")? == Some("reject"),
        address: text("address")?.map(str::to_owned),
    };

    let mut networks = Vec::new();
    for client in value.get("clients").map_or(Ok(Vec::new()), Value::one_or_more)? {
        rule.clients.push(client.string()?.to_owned());
        networks.push(network::parse(client)?);
    }
    Ok(Route { rule, networks })
}

fn stray_space(line: u32, path: &str) -> Option<Finding> {
    if !path.contains(INVISIBLE) && path.split('/').all(|segment| segment == segment.trim()) {
        return None;
    }

    let path = quote(path);
    let message = format!(
        "{path} has a stray space, so it matches only names with that space; remove it, or write it as %20"
    );
    Some(Finding { line, message })
}

/// Shows what cannot be seen. `{:?}` would add large Unicode tables to the component.
fn quote(path: &str) -> String {
    let mut quoted = String::from('"');
    for character in path.chars() {
        match character {
            '\t' => quoted += "\\t",
            _ if INVISIBLE.contains(&character) || (character.is_whitespace() && character != ' ') => {
                quoted.extend(character.escape_unicode());
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
