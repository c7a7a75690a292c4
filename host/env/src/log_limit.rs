//! Limits the log lines that clients can cause.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(60);

/// Counts lines against budgets, which are renewed every minute.
///
/// Only an admitted line takes memory, so give every line one budget whose key has few possible values.
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<Period>);

/// The number of lines that one key may have in a minute.
#[derive(Clone, Copy, Debug)]
pub struct LogBudget {
    key: u64,
    lines: u32,
}

#[derive(Debug, Default)]
struct Period {
    /// Monotonic time.
    end: Duration,
    used: BTreeMap<u64, u32>,
    /// Lines that were not admitted since the last one that was.
    omitted: u64,
}

impl LogBudget {
    /// A budget that all lines with an equal key share.
    pub fn new(key: impl Hash, lines: u32) -> LogBudget {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        LogBudget { key: hasher.finish(), lines }
    }
}

impl LogLimit {
    /// Admits a line at a monotonic time, if all its budgets have room. Returns the number of lines that were omitted
    /// since the previous one.
    pub fn admit(&self, now: Duration, budgets: &[LogBudget]) -> Option<u64> {
        let mut period = self.0.lock();
        if now >= period.end {
            period.end = now + PERIOD;
            period.used.clear();
        }

        let is_spent =
            |budget: &LogBudget| period.used.get(&budget.key).is_some_and(|used| *used >= budget.lines);
        if budgets.iter().any(is_spent) {
            period.omitted += 1;
            return None;
        }

        for budget in budgets {
            *period.used.entry(budget.key).or_default() += 1;
        }
        Some(std::mem::take(&mut period.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(limit: &LogLimit, now: Duration, client: u32) -> Option<u64> {
        limit.admit(now, &[LogBudget::new(client, 1), LogBudget::new("all", 3)])
    }

    #[test]
    fn an_omitted_line_is_counted_and_spends_no_budget() {
        let limit = LogLimit::default();
        let admitted = [1, 1, 1, 2, 3, 4].map(|client| admit(&limit, Duration::ZERO, client));
        assert_eq!(admitted, [Some(0), None, None, Some(2), Some(0), None]);

        assert_eq!(admit(&limit, PERIOD / 2, 1), None);
        assert_eq!(admit(&limit, PERIOD, 1), Some(2));
    }

    #[test]
    fn omitted_lines_take_no_memory() {
        let limit = LogLimit::default();
        for client in 0..1_000 {
            admit(&limit, Duration::ZERO, client);
        }
        assert_eq!(limit.0.lock().used.len(), 4);
    }
}
