//! Warns of a retention limit of 0, which other systems take for no limit.

use crate::shared::Shared;
use headwater_env::LogBudget;
use headwater_metadata::Retention;

/// An application may create every stream with that limit.
const LINES_PER_MINUTE: u32 = 10;

impl Shared {
    /// Logs a warning if a stream has been given limits that keep no data.
    pub fn warn_if_nothing_is_kept(&self, name: &str, retention: Retention) {
        if retention.age != Some(0) && retention.bytes != Some(0) {
            return;
        }

        let budget = LogBudget::new((), LINES_PER_MINUTE);
        if let Some(omitted) = self.retention_warnings.admit(self.env.clock.monotonic(), &[budget]) {
            tracing::warn!(
                stream = name,
                omitted = (omitted > 0).then_some(omitted),
                "a retention limit of 0 keeps nothing: all data is trimmed within seconds. For no limit, omit the \
                 setting, and run `headwater retain NAME --forever`"
            );
        }
    }
}
