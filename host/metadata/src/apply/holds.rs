//! The `SetHold` command, and the check of the commands that drop data.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::hold::{Hold, MAX_HOLDS};
use crate::model::Stream;

impl Apply<'_> {
    pub(super) fn set_hold(&mut self, prefix: &str, is_held: bool) -> CommandResult {
        let table = &mut self.state.holds;
        let prefix = prefix.to_owned();
        if table.get(&prefix).is_some() == is_held {
            return Ok(Done::Redundant(Answer::Done));
        }

        if !is_held {
            table.remove(&prefix);
        } else if table.map().len() < MAX_HOLDS {
            table.insert(prefix, Hold { since_ms: self.at_ms });
        } else {
            let cause = format!("{MAX_HOLDS} prefixes are on hold: replace some by a hold on their parent");
            return Err(Rejection::TooLarge(cause));
        }
        Ok(Done::Applied(Answer::Done))
    }

    /// Fails if a hold covers the stream. Only a deletion and a trim make data unreadable, and both call this.
    pub(super) fn not_held(&self, stream: &Stream) -> Result<(), Rejection> {
        match self.state.hold_of(&stream.name) {
            Some(held) => Err(Rejection::Held(held)),
            None => Ok(()),
        }
    }
}
