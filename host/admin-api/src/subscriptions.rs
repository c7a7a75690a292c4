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
    /// The pattern that selects streams below the root.
    #[schema(required)]
    pub pattern: Option<String>,
    /// The number of streams that it names.
    #[serde(default)]
    #[schema(required)]
    pub linked_streams: u64,
    /// The description that it was created with.
    #[schema(required)]
    pub description: Option<String>,
    /// The wake in progress. Null while the subscription is idle or waits for a retry.
    #[schema(required)]
    pub wake: Option<WakeProgress>,
    /// The data that its worker has not acknowledged.
    pub backlog: Backlog,
    /// The last failed delivery or expired wake, even if later ones succeeded. Only the node that saw it knows it,
    /// until that node restarts.
    #[schema(required)]
    pub last_error: Option<LastError>,
}

/// A wake that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WakeProgress {
    /// Whether the webhook has accepted it, or its event is in the wake stream.
    pub delivered: bool,
    /// The pull worker that claimed it.
    #[schema(required)]
    pub worker: Option<String>,
}

/// The unacknowledged data of a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Backlog {
    /// The number of streams that have any.
    pub streams: u64,
    /// Its size as stored.
    pub bytes: u64,
    /// False if there may be more, because a node did not respond or there are too many streams to count.
    pub complete: bool,
    /// Up to five of the counted streams, largest backlog first.
    pub largest: Vec<StreamBacklog>,
}

/// The unacknowledged data of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamBacklog {
    /// Stream name.
    pub stream: String,
    /// Its size as stored.
    pub bytes: u64,
    /// Where it begins.
    pub acked_offset: String,
}

/// Why a wake failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastError {
    /// The cause.
    pub message: String,
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// The node that saw it.
    pub node: u64,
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
