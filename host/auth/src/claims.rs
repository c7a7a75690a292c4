//! Reads the claims of a JWT, in the forms that issuers write them. Pure.

use crate::jwt::JwtOptions;
use crate::scope::Scope;
use serde::Deserialize;
use serde_json::{Map, Value};

/// Distinguishes our entries from the other roles or OAuth scopes in a list.
const ENTRY_MARKER: &str = "headwater:";

/// Times are in seconds and may have a fraction.
#[derive(Deserialize)]
pub(crate) struct Claims {
    pub exp: f64,
    pub nbf: Option<f64>,
    pub sub: Option<Value>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// An unknown field may be meant as a restriction, so it is not ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScopeObject {
    prefixes: Vec<String>,
    allow: Vec<String>,
}

impl Claims {
    /// Fails unless the claims are from the configured issuer and for the configured audience.
    pub(crate) fn parse(json: &[u8], options: &JwtOptions) -> Result<Claims, String> {
        let claims: Claims = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        claims.require("iss", &options.issuer, "--jwt-issuer")?;
        // Cognito's access tokens have no `aud`. Where there is one, `client_id` is only the caller.
        let uses_client_id = claims.get("aud").is_none() && claims.get("client_id").is_some();
        claims.require(
            if uses_client_id { "client_id" } else { "aud" },
            &options.audience,
            "--jwt-audience",
        )?;
        Ok(claims)
    }

    /// The scope in the claim `name`: an object, the same as JSON text, or a list of entries.
    pub(crate) fn scope(&self, name: &str) -> Result<Scope, String> {
        let object = match self.get(name) {
            None => return Ok(Scope::default()),
            Some(Value::String(text)) if text.trim_start().starts_with('{') => serde_json::from_str(text),
            Some(Value::String(text)) => return entries(text.split(' ')),
            Some(Value::Array(list)) => return entries(list.iter().filter_map(Value::as_str)),
            Some(value) => ScopeObject::deserialize(value),
        };
        let ScopeObject { prefixes, allow } = object.map_err(|error| error.to_string())?;
        Scope::parse(&prefixes, &allow)
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.others.get(name).filter(|value| !value.is_null())
    }

    /// Fails unless a claim is `expected`, or a list that contains it.
    fn require(&self, name: &str, expected: &str, flag: &str) -> Result<(), String> {
        let value = self.get(name).ok_or_else(|| format!("`{name}` is missing; it must match {flag}"))?;
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        if values.iter().any(|value| value.as_str() == Some(expected)) {
            return Ok(());
        }
        Err(format!("`{name}` is {value}, which differs from {flag}"))
    }
}

/// Combines entries of the form `headwater:PERMISSIONS:PREFIX`, and ignores all others.
fn entries<'a>(list: impl Iterator<Item = &'a str>) -> Result<Scope, String> {
    let mut scope = Scope::default();
    for entry in list.filter_map(|entry| entry.strip_prefix(ENTRY_MARKER)) {
        let (permissions, prefix) = entry.split_once(':').ok_or("expected `headwater:PERMISSIONS:PREFIX`")?;
        scope.add(prefix, permissions.split(','))?;
    }
    Ok(scope)
}
