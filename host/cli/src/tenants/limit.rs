//! The flags of `defaults set` and `quota set`, each of which sets a limit, lifts it, or keeps it if omitted.

use crate::output::format::sanitize;
use headwater_node_admin_api::values;
use std::fmt::Display;

/// The value of a flag. Empty for `none`.
#[derive(Clone)]
pub(crate) struct Limit<T>(Option<T>);

fn parse<T>(text: &str, parse_value: fn(&str) -> Result<T, String>) -> Result<Limit<T>, String> {
    if text == "none" { Ok(Limit(None)) } else { parse_value(text).map(Some).map(Limit) }
}

/// Leaves it to the server to check the time.
pub(crate) fn time(text: &str) -> Result<Limit<String>, String> {
    parse(text, |text| Ok(text.to_owned()))
}

pub(crate) fn size(text: &str) -> Result<Limit<u64>, String> {
    parse(text, values::size)
}

pub(crate) fn count(text: &str) -> Result<Limit<u64>, String> {
    parse(text, |text| text.parse().map_err(|_| "expected a whole number, or `none`".to_owned()))
}

/// The settings that a command has left as they were.
#[derive(Default)]
pub(crate) struct Kept(Vec<String>);

impl Kept {
    /// The limit that `flag` gives or, if it is omitted, the current one.
    pub(crate) fn merge<T: Display>(
        &mut self,
        flag: &str,
        given: Option<Limit<T>>,
        current: Option<T>,
    ) -> Option<T> {
        if let Some(Limit(limit)) = given {
            return limit;
        }

        current.inspect(|limit| self.add(format!("{flag} {limit}")))
    }

    pub(crate) fn add(&mut self, setting: String) {
        self.0.push(setting);
    }

    /// `origin` names the settings that they were copied from, unless those are the prefix's own.
    pub(crate) fn print(&self, origin: Option<String>) {
        if self.0.is_empty() {
            return;
        }

        let origin = origin.map(|origin| format!(", copied from {origin}")).unwrap_or_default();
        note!("kept {}{}", sanitize(&self.0.join(", ")), sanitize(&origin));
    }
}
