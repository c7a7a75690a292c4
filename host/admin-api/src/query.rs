//! Helpers for parsing query strings.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// Parses a query string whose only parameter is the optional boolean `name`.
pub(crate) fn flag(query: &str, name: &str) -> Result<bool, String> {
    if query.is_empty() {
        return Ok(false);
    }
    let value = query.strip_prefix(name).and_then(|rest| rest.strip_prefix('=')?.parse().ok());
    value.ok_or_else(|| format!("invalid query `{query}`: expected ?{name}=true or ?{name}=false"))
}

/// Parses a query string in which no parameter may be repeated.
pub fn distinct_parameters(query: &str) -> Result<BTreeMap<Cow<'_, str>, Cow<'_, str>>, String> {
    let mut parameters = BTreeMap::new();
    for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
        if parameters.insert(name.clone(), value).is_some() {
            return Err(format!("query parameter `{name}` is given more than once"));
        }
    }
    Ok(parameters)
}

pub(crate) fn unknown_parameter(name: &str) -> String {
    format!("unknown query parameter `{name}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_strict() {
        for (query, value) in [("", false), ("a=false", false), ("a=true", true)] {
            assert_eq!(flag(query, "a"), Ok(value));
        }
        for query in ["a", "a=", "a=1", "a=TRUE", "ab=true", "a=true&b=1"] {
            assert!(flag(query, "a").is_err(), "{query}");
        }
    }
}
