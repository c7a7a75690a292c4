//! Finds full quotas and failing subscriptions. Pure, but visits every subscription.

use super::text::warning;
use crate::quota_scan::{MAX_PREFIXES, PrefixUse};
use headwater_node_metadata::{Subscription, View};
use headwater_node_peer::Finding;

/// Consecutive failures from which a subscription is reported. The third comes after about 3 s.
const MIN_FAILURES: u32 = 3;
const MAX_LISTED: usize = 5;

pub(crate) fn findings(view: &View, nearest: &[PrefixUse]) -> Vec<Finding> {
    [full_quotas(nearest), failing_deliveries(view)].into_iter().flatten().collect()
}

/// The subscriptions whose wakes keep failing.
pub(crate) fn failing_subscriptions(view: &View) -> impl Iterator<Item = &Subscription> {
    let is_failing = |it: &&Subscription| it.retry.is_some_and(|retry| retry.failures >= MIN_FAILURES);
    view.subscriptions().map(|subscription| &**subscription).filter(is_failing)
}

fn full_quotas(nearest: &[PrefixUse]) -> Option<Finding> {
    let full = Vec::from_iter(nearest.iter().filter_map(|it| Some((&it.prefix, it.full_resource()?))));
    let at_least = if full.len() == MAX_PREFIXES { "at least " } else { "" };
    let list = list(full.into_iter(), |(prefix, resource)| format!("{prefix}/ ({})", resource.as_str()))?;
    let remedy = "run `headwater usage PREFIX`, then delete or trim streams, or raise the quota";
    Some(warning("quota_full", format!("the quota is used up for {at_least}{list}"), remedy))
}

fn failing_deliveries(view: &View) -> Option<Finding> {
    let path = |it: &Subscription| format!("{}__ds/subscriptions/{}", it.interest.root, it.name);
    let list = list(failing_subscriptions(view), path)?;
    let remedy = "run `headwater subscriptions` to see the last error of each, then repair the receiver, \
                  change the URL with PATCH, or delete the subscription";
    Some(warning("subscriptions_failing", format!("wakes keep failing for {list}"), remedy))
}

/// `a, b and 3 more`, or `None` without items.
fn list<T>(mut items: impl Iterator<Item = T>, describe: impl Fn(T) -> String) -> Option<String> {
    let listed = Vec::from_iter(items.by_ref().take(MAX_LISTED).map(describe)).join(", ");
    match items.count() {
        0 => Some(listed).filter(|listed| !listed.is_empty()),
        more => Some(format!("{listed} and {more} more")),
    }
}
