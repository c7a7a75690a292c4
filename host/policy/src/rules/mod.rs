//! Finds the rules in a file of the `rules` policy that never apply.
//!
//! The host does not decide which rule applies. It runs the policy with a *probe*: a copy of the file in which each
//! rule keeps its conditions and answers with its own index. So the result also holds for a cluster's stored version.

mod coverage;
mod hidden;
mod mistakes;
mod scope;
#[cfg(test)]
mod tests;

pub use coverage::{RouteCoverage, UnreachedRule, unreached_rules};
pub use hidden::hidden_routes;
pub use mistakes::check;
pub(crate) use scope::depends_on_address;
pub use scope::{RouteScope, network_edges, path_matches, route_scopes};

use crate::check::CheckError;
use crate::routing::{Action, Operation, Ownership, RequestData};
use crate::trial::Trial;
use headwater_node_metadata::NodeId;
use headwater_node_metadata::decision::Config;
use serde::Deserialize;
use serde_json::{Map, Value};
use toml::Spanned;

/// The keys that decide whether a rule applies.
const CONDITIONS: [&str; 4] = ["prefix", "pattern", "clients", "operations"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    place: Vec<Spanned<Map<String, Value>>>,
    route: Vec<Spanned<Map<String, Value>>>,
}

#[derive(Default)]
struct Rules {
    place: Vec<Rule>,
    route: Vec<Rule>,
}

struct Rule {
    line: usize,
    keys: Map<String, Value>,
}

impl Rules {
    /// Empty unless `policy` is `rules`.
    fn parse(policy: &Trial, config: &Config) -> Rules {
        if policy.description().name != "rules" {
            return Rules::default();
        }
        let document: Document = toml::from_str(config.text()).unwrap_or_default();
        let locate = |rule: Spanned<Map<String, Value>>| {
            let before = config.text().get(..rule.span().start).unwrap_or_default();
            Rule { line: 1 + before.matches('\n').count(), keys: rule.into_inner() }
        };
        Rules {
            place: document.place.into_iter().map(locate).collect(),
            route: document.route.into_iter().map(locate).collect(),
        }
    }
}

impl Rule {
    /// The values of a key that takes a string or a list.
    fn values(&self, key: &str) -> Vec<&str> {
        match self.keys.get(key) {
            Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
            single => Vec::from_iter(single.and_then(Value::as_str)),
        }
    }

    fn rejects(&self) -> bool {
        self.values("action") == ["reject"]
    }

    fn operations(&self) -> Vec<Operation> {
        let listed = self.values("operations");
        Operation::ALL.into_iter().filter(|it| listed.is_empty() || listed.contains(&it.as_str())).collect()
    }

    fn path(&self) -> &str {
        let path = self.keys.get("prefix").or_else(|| self.keys.get("pattern"));
        path.and_then(Value::as_str).unwrap_or("/")
    }
}

/// Configures the policy with the conditions of `rules`, each with the keys that `answer` gives for its index.
fn probe(
    policy: &Trial,
    section: &str,
    rules: &[Rule],
    answer: fn(usize) -> String,
) -> Result<Trial, CheckError> {
    // The text is compact, because it has the size limit of the file.
    let mut text = format!("{section}=[");
    for (index, rule) in rules.iter().enumerate() {
        text.push('{');
        for key in CONDITIONS {
            // TOML reads the strings and lists of JSON.
            text.extend(rule.keys.get(key).map(|value| format!("{key}={value},")));
        }
        text += &answer(index);
        text += "},";
    }
    text.push(']');
    policy.configured(&Config::new(&text))
}

struct RouteProbe(Trial);

impl RouteProbe {
    fn new(policy: &Trial, routes: &[Rule]) -> Result<RouteProbe, CheckError> {
        probe(policy, "route", routes, |index| format!("action='reject',reason='{index}'")).map(RouteProbe)
    }

    /// The index of the route that applies to a request.
    fn find(&self, operation: Operation, request: &RequestData) -> Option<usize> {
        match self.0.route(NodeId(1), operation, Ownership::Unplaced, request, |_| true) {
            (Action::Reject(_, reason), _) => reason.parse().ok(),
            _ => None,
        }
    }
}
