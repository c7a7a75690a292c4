//! The OpenAPI descriptions of the repository, held against what nodes really answer.
//!
//! An answer must be one that the description allows: path, method, status, headers, and the form of a JSON
//! body. What a description promises and no answer ever showed is found by comparing [`Description::facts`]
//! with what [`Description::judge`] returned.

use crate::http::Answer;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// `METHOD PATH STATUS` or `METHOD PATH STATUS HEADER`.
pub type Fact = String;

/// What the transport or the description of the body speaks for.
const NOT_DESCRIBED: [&str; 5] =
    ["connection", "content-length", "content-type", "date", "transfer-encoding"];

/// One description.
pub struct Description(Value);

/// An answer, as far as a description speaks of it.
#[derive(Clone, Debug)]
pub struct Seen<'a> {
    /// The method of the request.
    pub method: &'a str,
    /// The path of the request.
    pub path: &'a str,
    /// The status of the answer.
    pub status: u16,
    /// The names of its headers, in small letters.
    pub headers: BTreeSet<String>,
    /// Its body, when it is JSON.
    pub json: Option<Value>,
}

impl<'a> Seen<'a> {
    /// What came over HTTP.
    pub fn of(method: &'a str, path: &'a str, answer: &Answer) -> Seen<'a> {
        let json = answer.header("content-type").is_some_and(|kind| kind.ends_with("json"));
        Seen {
            method,
            path,
            status: answer.status.as_u16(),
            headers: answer.headers.keys().map(|name| name.as_str().to_owned()).collect(),
            json: if json { serde_json::from_slice(&answer.body).ok() } else { None },
        }
    }
}

impl Description {
    /// Of the clients' listener.
    pub fn clients() -> &'static Description {
        static READ: LazyLock<Description> =
            LazyLock::new(|| Description::read(include_str!("../../../host/protocol/src/openapi.json")));
        &READ
    }

    /// Of the admin listener.
    pub fn admin() -> &'static Description {
        static READ: LazyLock<Description> =
            LazyLock::new(|| Description::read(include_str!("../../../host/admin/src/openapi.json")));
        &READ
    }

    fn read(text: &str) -> Description {
        Description(serde_json::from_str(text).expect("a description is JSON"))
    }

    /// The document.
    pub fn document(&self) -> &Value {
        &self.0
    }

    /// What a reference leads to.
    fn follow<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value["$ref"].as_str().and_then(|reference| reference.strip_prefix('#')) {
            Some(pointer) => self.0.pointer(pointer).expect("a reference leads somewhere"),
            None => value,
        }
    }

    fn objects<'a>(&'a self, value: &'a Value) -> impl Iterator<Item = (&'a str, &'a Value)> {
        value.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), self.follow(value)))
    }

    /// Everything that it says can be answered.
    pub fn facts(&self) -> BTreeSet<Fact> {
        let mut facts = BTreeSet::new();
        for (path, item) in self.objects(&self.0["paths"]) {
            for (method, operation) in self.objects(item).filter(|(key, _)| *key != "parameters") {
                for (status, answer) in self.objects(&operation["responses"]) {
                    let fact = format!("{} {path} {status}", method.to_uppercase());
                    let headers = self.objects(&answer["headers"]);
                    facts.extend(headers.map(|(name, _)| format!("{fact} {}", name.to_lowercase())));
                    facts.insert(fact);
                }
            }
        }
        facts
    }

    /// The described path that a path is one of, for this method.
    fn path(&self, method: &str, path: &str) -> Option<&str> {
        let segments: Vec<&str> = path.split('/').collect();
        let fitting = self.objects(&self.0["paths"]).filter(|(pattern, item)| {
            let pattern: Vec<&str> = pattern.split('/').collect();
            fits(&pattern, &segments) && !item[method].is_null()
        });
        // The one that says the most, as the standard has it; of equals the longest.
        let said = |path: &str| path.split('/').filter(|segment| !segment.starts_with('{')).count();
        fitting.map(|(path, _)| path).max_by_key(|path| (said(path), path.len()))
    }

    /// Whether an answer is one of those described; what it shows.
    pub fn judge(&self, seen: &Seen<'_>) -> Result<BTreeSet<Fact>> {
        let what = format!("{} {} was answered {}", seen.method, seen.path, seen.status);
        let method = seen.method.to_lowercase();
        let Some(path) = self.path(&method, seen.path) else {
            ensure!(matches!(seen.status, 401 | 404 | 405), "{what}, and the description does not have it");
            return Ok(BTreeSet::new());
        };
        let answers = &self.0["paths"][path][method]["responses"];
        let answer = self.follow(&answers[seen.status.to_string()]);
        ensure!(!answer.is_null(), "{what}: the description has no such status for {path}");
        let fact = format!("{} {path} {}", seen.method, seen.status);
        let described: Vec<_> = self.objects(&answer["headers"]).collect();
        for (name, header) in &described {
            let there = seen.headers.contains(&name.to_lowercase()) || header["required"] != true;
            ensure!(there, "{what} without the header {name}, which is described as always there");
        }
        let known = |name: &str| described.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
        let mut facts = BTreeSet::from([fact.clone()]);
        for name in seen.headers.iter().filter(|name| !NOT_DESCRIBED.contains(&name.as_str())) {
            ensure!(known(name), "{what} with the header `{name}`, which the description does not have");
            facts.insert(format!("{fact} {name}"));
        }
        if let Some(json) = &seen.json {
            let mut schemas = self.objects(&answer["content"]).filter(|(kind, _)| kind.ends_with("json"));
            let (_, content) =
                schemas.next().with_context(|| format!("{what} with JSON that is not described"))?;
            self.fits(&content["schema"], json).with_context(|| format!("{what} with {json}"))?;
        }
        Ok(facts)
    }

    /// Whether a value has the form that a schema gives it, as far as the descriptions use schemas.
    fn fits(&self, schema: &Value, value: &Value) -> Result<()> {
        let schema = self.follow(schema);
        if let Some(any) = schema["anyOf"].as_array() {
            ensure!(any.iter().any(|one| self.fits(one, value).is_ok()), "{value} fits none of {any:?}");
        }
        if let Some(one) = schema.get("const") {
            ensure!(one == value, "{value} is not {one}");
        }
        if let Some(values) = schema["enum"].as_array() {
            ensure!(values.contains(value), "{value} is none of {values:?}");
        }
        let is = match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(number) if number.is_f64() => "number",
            Value::Number(_) => "integer",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        let allowed = match &schema["type"] {
            Value::Null => true,
            Value::Array(types) => types.iter().any(|one| one == is),
            one => one == is,
        };
        ensure!(allowed, "{value} is no {}", schema["type"]);
        for item in value.as_array().into_iter().flatten().filter(|_| !schema["items"].is_null()) {
            self.fits(&schema["items"], item)?;
        }
        let Some(fields) = value.as_object().filter(|_| schema["properties"].is_object()) else {
            return Ok(());
        };
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            ensure!(fields.contains_key(name), "`{name}` is not there");
        }
        // More may be there: a client passes over what it does not know.
        for (name, schema) in self.objects(&schema["properties"]) {
            if let Some(field) = fields.get(name) {
                self.fits(schema, field).with_context(|| format!("`{name}`"))?;
            }
        }
        Ok(())
    }
}

/// The name of a stream takes as many segments as it has, and so does a root; any other parameter takes one.
fn fits(pattern: &[&str], path: &[&str]) -> bool {
    let Some((first, pattern)) = pattern.split_first() else { return path.is_empty() };
    match (*first, path.split_first()) {
        ("{stream}" | "{root}", _) => (1..=path.len()).any(|taken| fits(pattern, &path[taken..])),
        (first, Some((segment, path))) => {
            (first.starts_with('{') || first == *segment) && fits(pattern, path)
        }
        (_, None) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(method: &'static str, path: &'static str, status: u16, headers: &[&str]) -> Seen<'static> {
        Seen {
            method,
            path,
            status,
            headers: headers.iter().map(|name| (*name).to_owned()).collect(),
            json: None,
        }
    }

    #[test]
    fn what_is_not_described_is_found() {
        let admin = Description::admin();
        let mut good = seen("GET", "/admin/nodes/1", 404, &["cache-control", "date"]);
        assert!(admin.judge(&good).is_ok_and(|facts| facts.len() == 2));
        good.json = Some(serde_json::json!({"type": "", "title": "", "status": 404, "detail": ""}));
        assert!(admin.judge(&good).is_ok());
        good.json = Some(serde_json::json!({"type": "", "title": "", "status": "404", "detail": ""}));
        assert!(admin.judge(&good).is_err());
        for bad in [
            seen("GET", "/admin/nonsense", 200, &[]),
            seen("PUT", "/admin/cluster", 200, &[]),
            seen("GET", "/admin/nodes/1", 409, &["cache-control"]),
            seen("GET", "/admin/nodes/1", 404, &["cache-control", "x-new"]),
            seen("GET", "/admin/nodes/1", 503, &["cache-control"]),
        ] {
            assert!(admin.judge(&bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn every_reference_leads_somewhere() {
        for description in [Description::admin(), Description::clients()] {
            assert!(description.facts().len() > 100);
        }
    }
}
