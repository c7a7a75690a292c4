//! Lists subscriptions. They are managed on the client listener.

use crate::body::Json;
use crate::extract::LocalNode;
use headwater_metadata::Delivery;
use headwater_node_api::subscriptions::{DeliveryKind, DeliveryStatus, Subscription};

/// List subscriptions
#[utoipa::path(
    get,
    path = "/admin/subscriptions",
    operation_id = "subscriptions",
    responses((status = 200, body = Vec<Subscription>, description = "All subscriptions, oldest first.")),
)]
pub async fn list(LocalNode(state): LocalNode) -> Json<Vec<Subscription>> {
    let view = state.metadata.view();
    let now_ms = state.metadata.lease().earliest_ms().unwrap_or_else(|| state.env.now_ms());
    let subscriptions = view.subscriptions().map(|subscription| {
        let (kind, target) = match &subscription.delivery {
            Delivery::Webhook(url) => (DeliveryKind::Webhook, url),
            Delivery::WakeStream(path) => (DeliveryKind::PullWake, path),
        };
        let retry = subscription.retry;
        Subscription {
            root: subscription.interest.root.to_string(),
            id: subscription.name.to_string(),
            kind,
            to: target.to_string(),
            status: if retry.is_some() { DeliveryStatus::Failed } else { DeliveryStatus::Active },
            failures: retry.map_or(0, |retry| retry.failures),
            retry_after: retry.map(|retry| retry.at_ms.saturating_sub(now_ms).div_ceil(1_000)),
        }
    });
    Json(subscriptions.collect())
}
