//! Finds the prefixes that are nearest their quota, for metrics and diagnosis.
//!
//! One quota can cover any number of prefixes. So each scan looks at a page of them, at the previous result and at
//! those that this node has traffic for.

use crate::AdminState;
use headwater_node_metadata::State;
use headwater_node_metadata::tenant::{Quota, Resource};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a result. Each prefix has up to 8 metric series.
pub(crate) const MAX_PREFIXES: usize = 100;
const PAGE_PREFIXES: usize = if cfg!(test) { 200 } else { 10_000 };

/// What this node has counted for a prefix.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub appended: u64,
    pub read: u64,
    pub readers: u64,
}

/// The use of one prefix.
pub(crate) struct PrefixUse {
    /// Without a trailing slash.
    pub prefix: String,
    /// The use and the limit of each resource.
    pub resources: [(Resource, u64, Option<u64>); 3],
    pub traffic: Traffic,
}

/// The result of a scan.
#[derive(Default)]
pub(crate) struct Nearest {
    /// The number of prefixes with a quota, as of the last complete pass.
    pub count: u64,
    /// Nearest first.
    pub prefixes: Vec<PrefixUse>,
}

/// The progress of a pass over all prefixes.
#[derive(Default)]
pub(crate) struct QuotaScan {
    /// The `set_on` and `first_name` of the next prefix.
    next: (String, String),
    counted: u64,
    last_count: u64,
    nearest: Vec<String>,
}

/// Runs the next scan, off the async workers.
pub(crate) async fn nearest(state: &Arc<AdminState>) -> Nearest {
    let view = state.metadata.view();
    let scanned = state.clone();
    if view.quotas().next().is_none() {
        return Nearest::default();
    }
    let scan = move || {
        let totals = scanned.streams.load_full().map(|streams| streams.account_totals()).unwrap_or_default();
        let traffic = totals.iter().map(|it| {
            (
                &*it.prefix,
                Traffic { appended: it.appended_bytes, read: it.read_bytes, readers: it.live_readers },
            )
        });
        scanned.diagnosis.quota_scan.lock().advance(&view, &traffic.collect())
    };
    state.env.blocking(scan).await
}

impl QuotaScan {
    fn advance(&mut self, state: &State, traffic: &BTreeMap<&str, Traffic>) -> Nearest {
        let (set_on, first_name) = std::mem::take(&mut self.next);
        let previous = std::mem::take(&mut self.nearest);
        let mut rest = state.limited_prefixes_from(&set_on, &first_name);
        let mut candidates: BTreeMap<&str, Quota> =
            rest.by_ref().take(PAGE_PREFIXES).map(|it| (it.prefix, it.quota)).collect();
        self.counted += candidates.len() as u64;
        match rest.next() {
            Some(next) => self.next = (next.set_on.to_owned(), next.first_name.to_owned()),
            None => self.last_count = std::mem::take(&mut self.counted),
        }
        let known = previous.iter().map(String::as_str).chain(traffic.keys().copied());
        candidates.extend(known.filter_map(|prefix| Some((prefix, state.listed_quota(prefix)?))));

        let mut prefixes = Vec::from_iter(candidates.into_iter().map(|(prefix, quota)| {
            let usage = state.usage(prefix);
            let traffic = traffic.get(prefix).copied().unwrap_or_default();
            let resources = [
                (Resource::Streams, usage.streams, quota.streams),
                (Resource::Bytes, usage.bytes, quota.bytes),
                (Resource::LiveReaders, traffic.readers, quota.live_readers),
            ];
            PrefixUse { prefix: prefix.to_owned(), resources, traffic }
        }));
        prefixes.sort_by_cached_key(|it| Reverse(it.highest_share()));
        prefixes.truncate(MAX_PREFIXES);
        self.nearest = prefixes.iter().map(|it| it.prefix.clone()).collect();
        Nearest { count: self.last_count.max(self.counted), prefixes }
    }
}

impl PrefixUse {
    /// A limit of 0 blocks a prefix on purpose, so it does not count as near.
    fn highest_share(&self) -> Option<u128> {
        let shares =
            self.resources.map(|(_, used, limit)| (u128::from(used) << 64).checked_div(limit?.into()));
        shares.into_iter().max().flatten()
    }

    /// The quota of bytes or streams that is used up, unless it is 0.
    pub(crate) fn full_resource(&self) -> Option<Resource> {
        let stored = self.resources.iter().rev().filter(|(resource, ..)| *resource != Resource::LiveReaders);
        let mut full =
            stored.filter(|(_, used, limit)| limit.is_some_and(|limit| limit > 0 && *used >= limit));
        full.next().map(|(resource, ..)| *resource)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::testing::{Cluster, session};
    use headwater_node_metadata::{Command, Entry, Outcome, version};

    fn cluster() -> Cluster {
        let mut cluster = Cluster::default();
        cluster.register(session(1, 10));
        cluster.apply(Entry::Upgrade(version::LATEST));
        cluster
    }

    fn set_quota(cluster: &mut Cluster, prefix: &str, each: bool, quota: Quota) {
        let command = Command::SetQuota { prefix: prefix.to_owned(), each, quota: Some(quota) };
        assert!(matches!(cluster.propose(session(1, 10), command), Outcome::Applied(_)));
    }

    #[test]
    fn only_the_prefixes_nearest_a_limit_are_reported() {
        let mut cluster = cluster();
        // All have 5 readers, so the later ones are nearer their limit. The last is blocked.
        let prefixes = Vec::from_iter((0..=150).map(|number| format!("/t/{number}")));
        for (prefix, limit) in prefixes.iter().zip((0..=150).rev()) {
            set_quota(&mut cluster, prefix, false, Quota::new(None, None, Some(limit)));
        }
        let traffic = prefixes.iter().map(|it| (it.as_str(), Traffic { appended: 7, read: 9, readers: 5 }));
        let nearest = QuotaScan::default().advance(&cluster.state, &traffic.collect());
        assert_eq!(nearest.count, 151);
        assert!(
            nearest.prefixes.into_iter().map(|it| it.prefix).eq((50..150).rev().map(|it| format!("/t/{it}")))
        );
    }

    #[test]
    fn many_prefixes_take_several_scans_and_a_full_one_stays_in_the_result() {
        let mut cluster = cluster();
        set_quota(&mut cluster, "/t", true, Quota::new(Some(2), None, None));
        for name in (0..450).map(|number| format!("/t/{number:03}/a")).chain(["/t/300/b".to_owned()]) {
            cluster.create(session(1, 10), &name);
        }
        let mut scan = QuotaScan::default();
        let results = [(); 4].map(|()| {
            let Nearest { count, prefixes } = scan.advance(&cluster.state, &BTreeMap::new());
            (count, prefixes[0].full_resource().is_some() && prefixes[0].prefix == "/t/300")
        });
        assert_eq!(results, [(200, false), (400, true), (450, true), (450, true)]);
    }
}
