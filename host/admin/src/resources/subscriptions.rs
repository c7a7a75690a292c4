//! Lists subscriptions with their backlogs and last errors. They are managed on the client listener.

use crate::body::Json;
use crate::extract::LocalNode;
use futures_util::future::join;
use headwater_node_admin_api::subscriptions::{
    Backlog, DeliveryKind, DeliveryStatus, LastError, StreamBacklog, Subscription, WakeProgress,
};
use headwater_node_metadata::{self as model, Delivery, StreamId, SubscriptionId, View};
use headwater_node_peer::{PerNode, WakeError};
use headwater_node_protocol::offset::{self, Lineage};
use headwater_node_subscriptions::backlog;
use std::collections::BTreeMap;

/// List subscriptions
///
/// Waits up to 2 s for the nodes. Needs no quorum.
#[utoipa::path(
    get,
    path = "/admin/subscriptions",
    operation_id = "subscriptions",
    responses((status = 200, body = Vec<Subscription>, description = "All subscriptions, oldest first.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<Vec<Subscription>> {
    if state.metadata.view().subscription_count() == 0 {
        return Json(Vec::new());
    }
    let ((tails, has_all_tails), errors) =
        join(state.subscriptions.uncommitted_ends(), state.peers.wake_errors()).await;
    // Taken after the ends, so that it has those that were committed meanwhile.
    let view = state.metadata.view();
    let now_ms = state.metadata.lease().earliest_ms().unwrap_or_else(|| state.env.now_ms());
    let describe_all = move || {
        let mut backlogs = backlog::measure(&view, &tails);
        let mut errors = newest(errors);
        let subscriptions = view.subscriptions().map(|subscription| {
            let measured = backlogs.remove(&subscription.id).unwrap_or_default();
            let backlog = describe_backlog(&view, subscription, &measured, has_all_tails);
            describe(subscription, backlog, errors.remove(&subscription.id), now_ms)
        });
        Vec::from_iter(subscriptions)
    };
    Json(state.env.blocking(describe_all).await)
}

/// Each subscription's newest error on any node.
fn newest(reports: PerNode<BTreeMap<SubscriptionId, WakeError>>) -> BTreeMap<SubscriptionId, LastError> {
    let mut newest = BTreeMap::<SubscriptionId, LastError>::new();
    for (node, errors) in reports {
        for (id, WakeError { at_ms, message }) in errors.unwrap_or_default() {
            if newest.get(&id).is_none_or(|known| known.at_ms < at_ms) {
                newest.insert(id, LastError { message, at_ms, node: node.0 });
            }
        }
    }
    newest
}

fn describe(
    subscription: &model::Subscription,
    backlog: Backlog,
    last_error: Option<LastError>,
    now_ms: u64,
) -> Subscription {
    let (kind, target) = match &subscription.delivery {
        Delivery::Webhook(url) => (DeliveryKind::Webhook, url),
        Delivery::WakeStream(path) => (DeliveryKind::PullWake, path),
    };
    let interest = &subscription.interest;
    let retry = subscription.retry;

    Subscription {
        root: interest.root.to_string(),
        id: subscription.name.to_string(),
        kind,
        to: target.to_string(),
        status: if retry.is_some() { DeliveryStatus::Failed } else { DeliveryStatus::Active },
        failures: retry.map_or(0, |retry| retry.failures),
        retry_after: retry.map(|retry| retry.at_ms.saturating_sub(now_ms).div_ceil(1_000)),
        pattern: interest.pattern.as_deref().map(str::to_owned),
        linked_streams: interest.paths.len() as u64,
        description: subscription.description.as_deref().map(str::to_owned),
        wake: subscription.wake.as_ref().map(|wake| WakeProgress {
            delivered: wake.delivered,
            worker: wake.holder.as_deref().map(str::to_owned),
        }),
        backlog,
        last_error,
    }
}

fn describe_backlog(
    view: &View,
    subscription: &model::Subscription,
    measured: &backlog::Backlog,
    has_all_tails: bool,
) -> Backlog {
    let describe_stream = |&(id, bytes): &(StreamId, u64)| {
        let stream = view.stream(id)?;
        let acked_offset = offset::encode(&Lineage::of(view, stream), subscription.acked(stream));
        Some(StreamBacklog { stream: stream.name.to_string(), bytes, acked_offset })
    };
    Backlog {
        streams: measured.streams,
        bytes: measured.bytes,
        complete: has_all_tails && !measured.is_truncated,
        largest: measured.largest.iter().filter_map(describe_stream).collect(),
    }
}
