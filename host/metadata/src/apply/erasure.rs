//! The progress and the deadline of erasure: `Erasure`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::erasure::{Checked, ErasureCommand, MAX_DEADLINE, MAX_REMNANTS, MIN_DEADLINE};
use crate::objects::ObjectRange;

impl Apply<'_> {
    pub(super) fn erasure(&mut self, command: &ErasureCommand) -> CommandResult {
        let before = self.state.erasure;
        match command {
            ErasureCommand::Check(checked) => return self.record_check(checked),
            ErasureCommand::Finish(erased) => {
                if before.last.is_none_or(|last| last.index < erased.index) {
                    self.state.erasure.last = Some(*erased);
                }
            }
            ErasureCommand::SetDeadline(deadline) => {
                let deadline = (*deadline).clamp(MIN_DEADLINE, MAX_DEADLINE);
                self.state.erasure.deadline = Some(deadline).filter(|it| *it != MIN_DEADLINE);
            }
        }
        match self.state.erasure == before {
            true => Ok(Done::Redundant(Answer::Done)),
            false => Ok(Done::Applied(Answer::Done)),
        }
    }

    fn record_check(&mut self, checked: &Checked) -> CommandResult {
        if checked.remnants.len() > MAX_REMNANTS {
            return Err(Rejection::TooLarge(format!("the command has more than {MAX_REMNANTS} remnants")));
        }
        let state = &mut *self.state;
        for range in &checked.done {
            // A later mark stands for a change that the check has not seen.
            if state.unchecked.get(range).is_some_and(|mark| mark.0 <= checked.index) {
                state.unchecked.remove(range);
            }
        }
        for &object in &checked.again {
            if state.refers_to(object) {
                state.mark_unchecked(ObjectRange::of(object));
            }
        }
        for &(object, size) in &checked.sizes {
            if state.refers_to(object) && size > state.object_bytes(object) {
                state.set_dead_bytes(object, size - state.references(object).bytes);
            }
        }
        checked.remnants.iter().for_each(|remnant| state.add_remnant(*remnant));
        Ok(Done::Applied(Answer::Done))
    }
}
