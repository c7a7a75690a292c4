//! Places and routes by rules in a TOML file.
//!
//! Each placement runs in a new instance, so the rules are compiled once into sorted tables that are searched
//! without being decoded.

mod bits;
mod bytes;
mod document;
mod fallback;
mod list;
mod network;
mod operations;
mod pattern;
mod place;
mod place_checks;
mod prefix;
mod ranges;
mod report;
mod route;
mod route_checks;
mod same;
mod selector;
mod share;
mod strategy;
#[cfg(test)]
mod tests;
mod warnings;
mod when;

use document::Value;
use headwater_policy_sdk::v3::report::Report;
use headwater_policy_sdk::v3::{
    Candidate, Context, Decision, Description, Inputs, LabelKeys, NodeId, Operation, Ownership, Policy,
    Request, RequestFields, StreamLabels, Subject, Verdict, export_policy,
};
use list::List;

/// Compiled rules: a list of the placement table, the routing table and the warnings about placeholders.
pub struct Rules(Vec<u8>);

impl Rules {
    fn placement(&self) -> &[u8] {
        List(&self.0).get(0)
    }

    fn routing(&self) -> &[u8] {
        List(&self.0).get(1)
    }

    fn placeholders(&self) -> &[u8] {
        List(&self.0).get(2)
    }
}

impl Policy for Rules {
    fn describe() -> Description {
        let summary = "Places and routes by path, by the labels of streams and nodes, and by client network and operation.";
        Description::new("rules", env!("CARGO_PKG_VERSION"), summary).with_labels().with_load().with_request()
    }

    fn configure(text: &str) -> Result<Self, String> {
        let root = document::parse(text)?;
        let [place, route] = Value::root(text, &root).fields(["place", "route"])?;
        let mut placeholders = warnings::Placeholders::default();
        let place = place::compile(place, &mut placeholders)?;
        let route = route::compile(route, &mut placeholders)?;
        Ok(Self(list::encode(&[place, route, placeholders.encode()])))
    }

    fn save(&self) -> Option<Vec<u8>> {
        Some(self.0.clone())
    }

    fn load(tables: Vec<u8>) -> Self {
        Self(tables)
    }

    fn request_fields(&self) -> RequestFields {
        route::request_fields(self.routing())
    }

    fn inputs(&self) -> Inputs {
        place::inputs(self.placement())
    }

    fn label_keys(&self) -> LabelKeys {
        LabelKeys { place: place::label_keys(self.placement()), route: route::label_keys(self.routing()) }
    }

    fn group<'a>(&self, name: &'a str) -> Option<&'a str> {
        place::group(self.placement(), name)
    }

    fn place_by_labels(
        &self,
        subject: &Subject,
        candidates: &[Candidate],
        context: &Context,
        labels: &StreamLabels,
    ) -> Verdict {
        place::decide(self.placement(), subject, labels, candidates, context)
    }

    fn place_with(&self, subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
        self.place_by_labels(subject, candidates, context, &StreamLabels::default())
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        self.place_with(subject, candidates, &Context::default())
    }

    fn route_by_labels(
        &self,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        request: &Request,
        labels: &StreamLabels,
    ) -> Decision {
        route::decide(self.routing(), here, operation, ownership, request, labels)
    }

    fn route(&self, here: NodeId, operation: Operation, ownership: Ownership, request: &Request) -> Decision {
        self.route_by_labels(here, operation, ownership, request, &StreamLabels::default())
    }

    fn warnings(&self, nodes: &[Candidate]) -> Vec<String> {
        warnings::all(self.placement(), self.placeholders(), nodes)
    }

    fn report(&self, text: &str) -> Report {
        report::describe(self, text).expect("`configure` has accepted the text")
    }

    fn placement_rule(&self, name: &str, labels: &StreamLabels) -> Option<usize> {
        place::rule_index(self.placement(), name, labels)
    }

    /// Load only packs new streams.
    fn load_moves_streams(&self) -> bool {
        false
    }
}

export_policy!(Rules);
