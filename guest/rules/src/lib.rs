//! Places and routes by rules in a TOML file.
//!
//! Each placement runs in a new instance, so the rules are compiled once into sorted tables that are searched
//! without being decoded.

mod document;
mod fallback;
mod list;
mod network;
mod operations;
mod pattern;
mod place;
mod prefix;
mod ranges;
mod route;
mod selector;
mod share;
mod strategy;
#[cfg(test)]
mod tests;
mod warnings;

use document::Value;
use headwater_policy_sdk::v3::{
    Candidate, Context, Decision, Description, Inputs, NodeId, Operation, Ownership, Policy, Request,
    RequestFields, Subject, Verdict, export_policy,
};
use list::List;

/// Compiled rules: a list of the placement table, the routing table and the warnings about placeholders.
pub struct Rules(Vec<u8>);

impl Policy for Rules {
    fn describe() -> Description {
        let summary =
            "Places by path prefix and node labels, and routes by client network, path and operation.";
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
        route::request_fields(List(&self.0).get(1))
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        self.place_with(subject, candidates, &Context::default())
    }

    fn inputs(&self) -> Inputs {
        place::inputs(List(&self.0).get(0))
    }

    fn group<'a>(&self, name: &'a str) -> Option<&'a str> {
        place::group(List(&self.0).get(0), name)
    }

    fn place_with(&self, subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
        place::decide(List(&self.0).get(0), subject, candidates, context)
    }

    fn warnings(&self, nodes: &[Candidate]) -> Vec<String> {
        warnings::all(List(&self.0).get(0), List(List(&self.0).get(2)), nodes)
    }

    fn route(&self, here: NodeId, operation: Operation, ownership: Ownership, request: &Request) -> Decision {
        route::decide(List(&self.0).get(1), here, operation, ownership, request)
    }
}

export_policy!(Rules);
