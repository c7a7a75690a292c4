//! The classes of the requests on which a shadow policy differs.

use super::class::Verdict;
use super::table::{Identity, Table};
use super::{ClassReport, RouteVerdict, Routed};
use crate::routing::sample::without_header_values;
use crate::routing::{Action, SampledRequest};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const MAX_BYTES: usize = 256 << 10;

/// How a shadow policy differs. Sent between nodes, so the field order is fixed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShadowVerdict {
    /// Its key in [`Tally::differed`](crate::Tally::differed).
    pub kind: String,
    /// The actual decision.
    pub decided: String,
    /// The shadow policy's decision, or the message of its failure.
    pub candidate: String,
}

impl Verdict for ShadowVerdict {
    fn is_displaced_first(&self) -> bool {
        false
    }

    fn text_bytes(&self) -> usize {
        self.kind.len() + self.decided.len() + self.candidate.len()
    }
}

pub(crate) struct ShadowClasses {
    started: Duration,
    table: Mutex<Table<ShadowVerdict>>,
}

impl ShadowClasses {
    pub(crate) fn new(now: Duration) -> ShadowClasses {
        ShadowClasses { started: now, table: Mutex::new(Table::new(MAX_BYTES)) }
    }

    /// Counts a request for which the shadow policy chose `candidate`, or failed. No text quotes one of `headers`.
    pub(crate) fn record(
        &self,
        now: Duration,
        routed: Routed<'_>,
        kind: &str,
        candidate: Result<&Action, &str>,
        headers: &[String],
    ) {
        let Routed { operation, ownership, action, request } = routed;
        let shown = |text: &Arc<str>| without_header_values(text, request, headers);
        let candidate = match candidate {
            Ok(action) => RouteVerdict::of(action, shown).to_string(),
            Err(message) => shown(&Arc::from(message)).to_string(),
        };
        let decided = RouteVerdict::of(action, shown).to_string();
        let verdict = ShadowVerdict { kind: kind.to_owned(), decided, candidate };

        let capture = || Arc::new(SampledRequest::capture(operation, ownership, request, Vec::new()));
        self.table.lock().record(now.as_secs(), &Identity::of(operation, request), &verdict, capture);
    }

    pub(crate) fn report(&self, now: Duration) -> ClassReport<ShadowVerdict> {
        let classes = self.table.lock().classes().to_vec();
        ClassReport::new(classes, self.started, now, 0)
    }
}
