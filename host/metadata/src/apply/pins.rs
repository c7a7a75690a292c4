//! The `Pin` command.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::pin::{Pin, PinCommand};

impl Apply<'_> {
    pub(super) fn pin(&mut self, command: PinCommand) -> CommandResult {
        let pins = &mut self.state.pins;
        let changed = match command {
            PinCommand::Renew(id) | PinCommand::Record(id, _) if pins.get(&id).is_none() => {
                return Err(Rejection::NoPin(id));
            }
            PinCommand::Acquire(id) | PinCommand::Renew(id) => {
                pins.insert(id, Pin { id, renewed: self.index });
                true
            }
            PinCommand::Record(id, run) => {
                pins.insert(id, Pin { id, renewed: self.index });
                self.state.record_backup(run, self.index);
                true
            }
            PinCommand::Expire(pin) if pins.get(&pin.id) != Some(&pin) => false,
            PinCommand::Release(id) | PinCommand::Expire(Pin { id, .. }) => pins.remove(&id).is_some(),
        };
        Ok(if changed { Done::Applied(Answer::Done) } else { Done::Redundant(Answer::Done) })
    }
}
