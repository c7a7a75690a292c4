//! The `AddUsage` command.

use super::{Apply, Done};
use crate::command::Answer;
use crate::metering::{Counts, KEEP_MS, Metered, Report, Reporter, key_of};
use crate::state::State;
use std::sync::Arc;

/// A report examines this many totals for their age, and two more for each prefix in it. That outpaces new ones.
const MIN_SWEPT: usize = 64;

impl Apply<'_> {
    /// Does not look at the quotas, because a prefix owes its counts even if it has lost its quota since.
    pub(super) fn add_usage(&mut self, report: &Report) -> Done {
        let node = self.by.node;
        let last = self.state.usage_reporters.get(&node).cloned().unwrap_or_default();
        if report.number <= last.number {
            return Done::Redundant(Answer::Done);
        }

        for (prefix, counts) in &report.counts {
            self.state.add_counts(prefix, *counts, report);
        }

        let limit = MIN_SWEPT + 2 * report.counts.len();
        let sweep_from = self.state.drop_outdated_totals(last.sweep_from, limit, report.to_ms);
        self.state.usage_reporters.insert(node, Reporter { number: report.number, sweep_from });
        Done::Applied(Answer::Done)
    }
}

impl State {
    fn add_counts(&mut self, prefix: &str, counts: Counts, report: &Report) {
        let key = key_of(prefix);
        let old = self.metered.get(&key);
        let new = match old {
            Some(old) => Metered {
                counts: old.counts.plus(counts),
                counted_ms: old.counted_ms.max(report.to_ms),
                ..old
            },
            None => Metered { counts, since_ms: report.from_ms, counted_ms: report.to_ms },
        };
        self.metered.replace(key, old.as_ref(), Some(new));
    }

    /// Examines `limit` totals, and returns the key of the next. After the last, that is the empty one.
    fn drop_outdated_totals(&mut self, from: Arc<str>, limit: usize, now_ms: u64) -> Arc<str> {
        let mut rows = Vec::from_iter(self.metered.range(from..).take(limit + 1));
        let next = if rows.len() > limit { rows.pop() } else { None };

        for (key, totals) in rows {
            let is_old = totals.counted_ms.saturating_add(KEEP_MS) < now_ms;
            if is_old && self.listed_quota(&key[..key.len() - 1]).is_none() {
                self.metered.replace(key, Some(&totals), None);
            }
        }
        next.map(|(key, _)| key).unwrap_or_default()
    }
}
