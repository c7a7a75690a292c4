//! The `SetQuota` command.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::tenant::{MAX_QUOTAS, Quota, Quotas};

impl Apply<'_> {
    pub(super) fn set_quota(&mut self, prefix: &str, each: bool, quota: Option<Quota>) -> CommandResult {
        let table = &mut self.state.quotas;
        let prefix = prefix.to_owned();
        let old = table.get(&prefix).copied().unwrap_or_default();
        let new = if each { Quotas { each: quota, ..old } } else { Quotas { own: quota, ..old } };
        if new == old {
            return Ok(Done::Redundant(Answer::Done));
        }
        if old == Quotas::default() && table.map().len() >= MAX_QUOTAS {
            let cause = format!("{MAX_QUOTAS} prefixes have quotas: remove some, or use --each");
            return Err(Rejection::TooLarge(cause));
        }
        table.remove(&prefix);
        if new != Quotas::default() {
            table.insert(prefix, new);
        }
        Ok(Done::Applied(Answer::Done))
    }
}
