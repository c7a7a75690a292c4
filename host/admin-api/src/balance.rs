//! `/admin/balance` and `/admin/rebalance/auto`.

use crate::values::duration;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;
use utoipa::ToSchema;

const MAX_BUDGET: u32 = 60_000;
const COOLDOWNS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(86_400);

/// Configures automatic rebalancing. Omitted limits are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AutoRebalanceRequest {
    /// Whether it is on.
    pub enabled: bool,
    /// Maximum transfers per minute, from 1 to 60000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<u32>,
    /// Minimum time between transfers of one stream, from `1s` to `1d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cooldown: Option<String>,
}

/// Checks the transfers per minute.
pub fn parse_budget(budget: u32) -> Result<NonZeroU32, String> {
    let valid = NonZeroU32::new(budget).filter(|_| budget <= MAX_BUDGET);
    valid.ok_or_else(|| format!("invalid budget {budget}: expected 1 to {MAX_BUDGET} transfers per minute"))
}

/// Parses the time between transfers of one stream.
pub fn parse_cooldown(text: &str) -> Result<Duration, String> {
    let valid = Some(duration(text)?).filter(|cooldown| COOLDOWNS.contains(cooldown));
    valid.ok_or_else(|| format!("invalid cooldown `{text}`: expected 1s to 1d"))
}

/// The settings of automatic rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutoRebalance {
    /// Whether it is on.
    pub enabled: bool,
    /// Maximum transfers per minute.
    pub budget: u32,
    /// Minimum time between transfers of one stream.
    pub cooldown: String,
}

/// How far the cluster is from what the active policy wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Balance {
    /// The settings of automatic rebalancing.
    pub auto: AutoRebalance,
    /// Streams without an owner because the policy refused all nodes.
    pub refused: AffectedStreams,
    /// Open streams on a forbidden node. Null until the leader has checked the current policy and labels.
    pub violations: Option<AffectedStreams>,
    /// Streams that are not moved automatically because the policy keeps changing its choice.
    pub unstable: AffectedStreams,
    /// Automatic transfers that are planned and have not started.
    pub pending: u64,
    /// Streams that the last automatic plan skipped because they moved recently.
    pub cooling_down: u64,
    /// Why the leader's findings are missing or incomplete.
    pub problem: Option<String>,
}

/// The streams that share a condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffectedStreams {
    /// Their number.
    pub count: u64,
    /// Up to 20 of them.
    pub examples: Vec<AffectedStream>,
}

/// A stream and why it is listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffectedStream {
    /// Stream name.
    pub stream: String,
    /// Its current or last owner.
    pub node: Option<u64>,
    /// The reason. Empty if it is no longer known.
    pub reason: String,
}
