//! Finds the rules that would let through what they are meant to stop.
//!
//! The policy itself accepts them, so that a stored configuration always loads.

use super::{RouteProbe, Rule, Rules, hidden};
use crate::routing::{Operation, RequestData};
use crate::trial::Trial;
use headwater_node_metadata::canonical_prefix;
use headwater_node_metadata::decision::Config;

/// Characters without width, which come along with copied text.
const INVISIBLE: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

/// The mistakes in a file of rules, each with its line and its remedy.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join(". Also, "))]
pub struct Mistakes(pub(super) Vec<String>);

/// Fails if `policy` is `rules`, and `config` has a rule that does not hold.
pub fn check(policy: &Trial, config: &Config) -> Result<(), Mistakes> {
    let rules = Rules::parse(policy, config);
    if rules.place.is_empty() && rules.route.is_empty() {
        return Ok(());
    }

    // Without nodes, the policy warns only of placeholders, and of rules that drop a `require`.
    let mut mistakes =
        Vec::from_iter(policy.warnings(&[]).into_iter().map(|text| with_line(text, &rules.place)));
    mistakes.extend(rules.place.iter().chain(&rules.route).filter_map(stray_space));

    // `hidden_routes` warns if the probe fails.
    if rules.route.iter().any(Rule::rejects)
        && let Ok(probe) = RouteProbe::new(policy, &rules.route)
    {
        for (route, hiding) in hidden::find(&probe, &rules.route) {
            if route.rejects() && !hiding.iter().all(|earlier| earlier.rejects()) {
                mistakes.push(hidden::describe(route, &hiding));
            }
        }
        mistakes
            .extend((0..rules.route.len()).filter_map(|index| open_live_reads(&probe, &rules.route, index)));
    }

    if mistakes.is_empty() { Ok(()) } else { Err(Mistakes(mistakes)) }
}

/// Adds the line to a text that starts with the name of a placement rule.
fn with_line(text: String, rules: &[Rule]) -> String {
    let path = text.strip_prefix("rule \"").and_then(|rest| rest.split('"').next()).map(canonical_prefix);
    match rules.iter().find(|rule| Some(canonical_prefix(rule.path())) == path) {
        Some(rule) => format!("line {}: {text}", rule.line),
        None => text,
    }
}

fn stray_space(rule: &Rule) -> Option<String> {
    let path = rule.path();
    let has_space = path.contains(INVISIBLE) || path.split('/').any(|segment| segment != segment.trim());
    has_space.then(|| {
        format!(
            "line {}: {path:?} has a stray space, so it matches only names with that space; remove it, or write it \
             as %20",
            rule.line
        )
    })
}

/// Finds a route that rejects catch-up reads, while live reads of the same data are served.
fn open_live_reads(probe: &RouteProbe, routes: &[Rule], index: usize) -> Option<String> {
    let route = &routes[index];
    let operations = route.operations();
    if !route.rejects() || !operations.contains(&Operation::Read) || operations.contains(&Operation::Tail) {
        return None;
    }

    let is_open = |client| {
        let request = RequestData { path: route.path().to_owned(), client, ..RequestData::default() };
        let for_tail = probe.find(Operation::Tail, &request).map(|found| &routes[found]);
        probe.find(Operation::Read, &request) == Some(index) && !for_tail.is_some_and(Rule::rejects)
    };
    let mut clients =
        hidden::networks_of(route).into_iter().map(|network| Some(*network.start())).chain([None]);
    clients.any(is_open).then(|| {
        format!(
            "line {}: the route for {:?} rejects `read`, but a live read returns the same data; add \"tail\" to its \
             `operations`",
            route.line,
            route.path()
        )
    })
}
