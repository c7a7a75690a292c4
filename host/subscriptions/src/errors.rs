//! Remembers why each subscription's last wake failed on this node. The metadata has only the number of failures.

use headwater_node_metadata::{Delivery, Subscription, SubscriptionId};
use headwater_node_peer::WakeError;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Together with [`MAX_CHARACTERS`], this keeps the list within the size of an RPC.
const MAX_SUBSCRIPTIONS: usize = 2_000;
const MAX_CHARACTERS: usize = 400;

/// The last error of the subscriptions that failed most recently.
#[derive(Default)]
pub(crate) struct LastErrors(Mutex<BTreeMap<SubscriptionId, WakeError>>);

impl LastErrors {
    /// Replaces the subscription's error. If the list is full, the oldest is dropped.
    pub(crate) fn record(&self, id: SubscriptionId, at_ms: u64, message: &str) {
        let mut errors = self.0.lock();
        errors.insert(id, WakeError { at_ms, message: message.chars().take(MAX_CHARACTERS).collect() });
        if errors.len() > MAX_SUBSCRIPTIONS
            && let Some(oldest) = errors.iter().min_by_key(|(_, error)| error.at_ms).map(|(id, _)| *id)
        {
            errors.remove(&oldest);
        }
    }

    /// All errors, including those of deleted subscriptions.
    pub(crate) fn list(&self) -> BTreeMap<SubscriptionId, WakeError> {
        self.0.lock().clone()
    }
}

/// Why the subscription's wake has timed out, if it has.
pub(crate) fn timeout(subscription: &Subscription, now_ms: u64) -> Option<String> {
    let wake = subscription.wake.as_ref().filter(|wake| wake.until_ms <= now_ms)?;
    let lease = format!("did not finish or renew its lease within {} ms", subscription.lease_ms);
    Some(match (&wake.holder, &subscription.delivery) {
        (Some(worker), _) => format!("worker `{worker}` {lease}"),
        (None, _) if !wake.delivered => "the wake was not delivered in time".to_owned(),
        (None, Delivery::Webhook(_)) => format!("the worker accepted the webhook, but {lease}"),
        (None, Delivery::WakeStream(_)) => "no worker claimed the wake".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_errors_are_kept_and_long_ones_are_cut() {
        let errors = LastErrors::default();
        for number in 0..MAX_SUBSCRIPTIONS as u64 {
            errors.record(SubscriptionId(number), number, "refused");
        }
        errors.record(SubscriptionId(0), 9_000, &"é".repeat(MAX_CHARACTERS + 1));
        errors.record(SubscriptionId(9_001), 9_001, "refused");
        let kept = errors.list();
        assert_eq!(kept.len(), MAX_SUBSCRIPTIONS);
        assert!(!kept.contains_key(&SubscriptionId(1)));
        assert_eq!(kept[&SubscriptionId(0)].message, "é".repeat(MAX_CHARACTERS));
    }
}
