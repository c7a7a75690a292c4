//! The `SetDefaults` command.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::defaults::{Defaults, MAX_DEFAULTS};

impl Apply<'_> {
    pub(super) fn set_defaults(&mut self, prefix: &str, defaults: Option<Defaults>) -> CommandResult {
        let table = &mut self.state.defaults;
        let prefix = prefix.to_owned();
        let previous = table.get(&prefix).copied();
        if previous == defaults {
            return Ok(Done::Redundant(Answer::Done));
        }
        if previous.is_none() && table.map().len() >= MAX_DEFAULTS {
            return Err(Rejection::TooLarge(format!("{MAX_DEFAULTS} prefixes have defaults: remove some")));
        }
        table.remove(&prefix);
        if let Some(defaults) = defaults {
            table.insert(prefix, defaults);
        }
        Ok(Done::Applied(Answer::Done))
    }
}
