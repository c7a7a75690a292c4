//! `/admin/subscriptions`.

use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A subscription and its delivery status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Subscription {
    /// Prefix of the names of its streams.
    pub root: String,
    /// Subscription id, unique within the root.
    pub id: String,
    /// How notifications are delivered.
    #[serde(rename = "type")]
    pub kind: DeliveryKind,
    /// The webhook URL or the path of the wake stream.
    pub to: String,
    /// Delivery status.
    pub status: DeliveryStatus,
    /// Consecutive failed deliveries.
    pub failures: u32,
    /// Seconds until the next retry. Null unless the last delivery failed.
    #[schema(required)]
    pub retry_after: Option<u64>,
}

string_enum! {
    /// How a subscription delivers notifications.
    DeliveryKind {
        /// By HTTP request.
        Webhook = "webhook",
        /// By appending to a wake stream.
        PullWake = "pull-wake",
    }
}

string_enum! {
    /// Delivery status of a subscription.
    DeliveryStatus {
        /// No retry is pending.
        Active = "active",
        /// The last delivery failed and will be retried.
        Failed = "failed",
    }
}
