//! The `share` key, which reserves some nodes for a stable percentage of a rule's streams.

use crate::document::{Result, Value};
use crate::list::{self, List, encode_number, number};
use crate::selector;
use headwater_policy_sdk::v3::Candidate;
use headwater_policy_sdk::v3::draw::hash;

/// One bucket is 0.01%. Changing this would change which streams are in a share.
const BUCKETS: usize = 10_000;

const EXAMPLE: &str = "{ percent = 5, labels = { track = \"canary\" } }";

/// Returns no bytes for a rule without a share.
pub fn compile(share: Option<Value>) -> Result<Vec<u8>> {
    let Some(share) = share else { return Ok(Vec::new()) };
    share.entries().map_err(|_| share.must(&format!("be a table, as in {EXAMPLE}")))?;
    let [Some(percent), Some(labels)] = share.fields(["percent", "labels"])? else {
        return Err(share.must(&format!("have `percent` and `labels`, as in {EXAMPLE}")));
    };
    let Some(buckets) = percent.hundredths().filter(|buckets| *buckets <= BUCKETS) else {
        return Err(percent.must("be a number from 0 to 100 with at most two decimals, such as 5 or 0.25"));
    };
    let selector = selector::compile(Some(labels))?;
    if List(&selector).len() == 0 {
        return Err(labels.must("have at least one label"));
    }
    Ok(list::encode(&[encode_number(buckets), selector]))
}

/// A compiled share.
#[derive(Clone, Copy)]
pub struct Share<'a> {
    buckets: usize,
    pub labels: List<'a>,
}

impl<'a> Share<'a> {
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let fields = List(bytes);
        (!bytes.is_empty()).then(|| Self { buckets: number(fields.get(0)), labels: List(fields.get(1)) })
    }

    /// A key's bucket does not depend on the percentage, so a larger share contains every smaller one.
    pub fn contains(self, key: &str) -> bool {
        hash(key) % (BUCKETS as u64) < self.buckets as u64
    }

    pub fn is_empty(self) -> bool {
        self.buckets == 0
    }

    pub fn is_full(self) -> bool {
        self.buckets == BUCKETS
    }

    pub fn reserves(self, node: &Candidate) -> bool {
        selector::matches(self.labels, node)
    }

    /// Formats a share like `0.5% share for track=canary`.
    pub fn describe(self) -> String {
        let percent = format!("{}.{:02}", self.buckets / 100, self.buckets % 100);
        let percent = percent.trim_end_matches('0').trim_end_matches('.');
        format!("{percent}% share for {}", selector::describe(self.labels))
    }
}
