//! Finds the routes that never apply, or that let through what they are meant to stop.
//!
//! One path stands for all paths of a route: its own prefix or pattern. A route that matches it also matches every
//! longer path, and only a `*` matches a `*`. In the same way, an unknown address stands for all clients.

use crate::ranges::Range;
use crate::route::{self, Query};
use crate::{network, when};
use headwater_policy_sdk::v3::Operation;
use headwater_policy_sdk::v3::report::{Finding, Report, RouteRule};

pub struct Route {
    pub rule: RouteRule,
    pub networks: Vec<Range>,
}

/// Adds its findings to `report`.
pub fn check(table: &[u8], routes: &[Route], report: &mut Report) {
    for (index, Route { rule, .. }) in routes.iter().enumerate() {
        if let Some(hiding) = hiding_routes(table, routes, index) {
            let is_lifted = rule.rejects && hiding.iter().any(|earlier| !earlier.rejects);
            let findings = if is_lifted { &mut report.errors } else { &mut report.warnings };
            findings.push(Finding { line: rule.line, message: describe_hidden(rule, &hiding) });
        }

        if has_open_live_reads(table, routes, index) {
            let message = format!(
                "the route for \"{}\" rejects `read`, but a live read returns the same data; add \"tail\" to its \
                 `operations`",
                rule.path
            );
            report.errors.push(Finding { line: rule.line, message });
        }
    }
}

/// The earlier routes that take the requests of the one at `index`. `None` if any request reaches it.
fn hiding_routes<'a>(table: &[u8], routes: &'a [Route], index: usize) -> Option<Vec<&'a RouteRule>> {
    let Route { rule, networks } = &routes[index];
    let mut is_hiding = vec![false; index];
    for labels in when::examples(&rule.when) {
        for &operation in &rule.operations {
            let find_earlier = |client: &[u8]| {
                let query = Query { operation, client, path: &rule.path, labels: &labels };
                route::find(table, &query).filter(|found| *found < index)
            };
            if networks.is_empty() {
                is_hiding[find_earlier(network::UNKNOWN)?] = true;
            }

            for network in networks {
                let mut client = network.start.clone();
                while network.contains(&client) {
                    let earlier = find_earlier(&client)?;
                    is_hiding[earlier] = true;
                    // A route without networks takes all remaining clients.
                    let taken = routes[earlier].networks.iter().find(|taken| taken.contains(&client));
                    let Some(taken) = taken else { break };
                    client = network::first_after(taken);
                }
            }
        }
    }

    let hiding = Vec::from_iter((0..index).filter(|it| is_hiding[*it]).map(|it| &routes[it].rule));
    let covers_all_labels = |earlier: &&RouteRule| when::implies(&rule.when, &earlier.when);
    (when::has_all_examples(&rule.when) || hiding.iter().all(covers_all_labels)).then_some(hiding)
}

fn describe_hidden(route: &RouteRule, hiding: &[&RouteRule]) -> String {
    let cause = match hiding {
        [only] => format!("the route for \"{}\" on line {} hides it", only.path, only.line),
        _ => {
            let lines = Vec::from_iter(hiding.iter().map(|earlier| earlier.line.to_string()));
            format!("the routes on lines {} hide it", lines.join(", "))
        }
    };
    format!(
        "the route for \"{}\" never applies, because {cause}; the first match applies, so move it up or remove it",
        route.path
    )
}

/// Whether a route rejects catch-up reads, while live reads of the same data are served.
fn has_open_live_reads(table: &[u8], routes: &[Route], index: usize) -> bool {
    let Route { rule, networks } = &routes[index];
    let has = |operation| rule.operations.contains(&operation);
    if !rule.rejects || !has(Operation::Read) || has(Operation::Tail) {
        return false;
    }

    when::examples(&rule.when).any(|labels| {
        let mut clients = networks.iter().map(|network| &network.start[..]).chain([network::UNKNOWN]);
        clients.any(|client| {
            let find = |operation| {
                route::find(table, &Query { operation, client, path: &rule.path, labels: &labels })
            };
            let rejects_tail = find(Operation::Tail).is_some_and(|found| routes[found].rule.rejects);
            find(Operation::Read) == Some(index) && !rejects_tail
        })
    })
}
