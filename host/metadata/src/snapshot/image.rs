//! A state as one serialized value. This is the snapshot below cluster version 18, and from then on the part of the
//! state that is always in memory.

use super::streams::{StoredStreams, Streams};
use super::{DecodeError, LoadError, decode_error};
use crate::access::{Token, TokenId, UrlKey};
use crate::addresses::Addresses;
use crate::archive::ArchiveFloor;
use crate::audit::{AuditedSettings, RolledBackActivation};
use crate::auto_rebalance::AutoRebalance;
use crate::codec::Encoding;
use crate::contents::Dropping;
use crate::decision::{Deployment, Event, Forced, Member, Relabelled};
use crate::defaults::{DefaultTtl, Defaults};
use crate::digest::Table;
use crate::erasure::Schedule;
use crate::extension::{extension, is_default};
use crate::flags::Flags;
use crate::health::{Health, LeaseBound};
use crate::hold::Hold;
use crate::labels::OverriddenLabels;
use crate::metering::Reporter;
use crate::model::*;
use crate::pin::{LastRun, Pin};
use crate::prefix_labels::PrefixLabels;
use crate::records::*;
use crate::removal::Removal;
use crate::salt::OffsetSalt;
use crate::state::State;
use crate::storage::Sink;
use crate::subscription::model::{OriginalSettings, SigningKey, Subscription};
use crate::tenant::Quotas;
use crate::version::{V14, V15};
use crate::wal_server::{Doubt, WalServers};
use crate::wal_store::WalStore;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Appends the image of a state to `out`.
pub(crate) fn encode(state: &State, out: Vec<u8>) -> Vec<u8> {
    let image = Image {
        next_stream: state.next_stream,
        active: state.active.clone(),
        streams: Streams(state),
        nodes: state.nodes.map().values().collect(),
        live: state.live.map().iter().map(|(session, progress)| (*session, progress)).collect(),
        retired: state.retired.map().values().collect(),
        policies: state.policies.map().values().collect(),
        audit: state.audit.map().iter().map(|(number, audit)| (*number, audit)).collect(),
        unlinked: state.unlinked.keys().collect(),
        dead: state.dead.iter().collect(),
        loads: state.loads.map().iter().map(|(node, reported)| (*node, *reported)).collect(),
        retentions: state.retentions.iter().collect(),
        next_subscription: state.next_subscription,
        interests_index: state.interests_index,
        subscriptions: state.subscriptions.map().values().map(|subscription| &**subscription).collect(),
        signing_keys: state.signing_keys.map().iter().map(|(number, key)| (*number, key)).collect(),
        added: Added {
            ambiguous: state.ambiguous.map().keys().copied().collect(),
            deployment: state.deployment.clone(),
            approvals: state.approvals.nodes(),
            approved_labels: state.approvals.labels(),
            labels: state.labels.encode(),
            relabelled: state.relabelled.map().clone().into_iter().collect(),
            forced: state.forced.map().clone().into_iter().collect(),
            history: state.history.events.map().clone().into_iter().collect(),
            groups: state.groups.members.map().clone().into_iter().collect(),
            removed: state.removed.map().clone().into_iter().collect(),
            addresses: state.addresses.map().clone().into_iter().collect(),
            pins: state.pins.map().clone().into_iter().collect(),
            backup_runs: state.backup_runs.map().clone().into_iter().collect(),
            archive_floor: state.archive_floor,
            auto_rebalance: state.auto_rebalance,
            first_v15_stream: state.first_v15_stream,
            tokens: state.tokens.map().clone().into_iter().collect(),
            defaults: state.defaults.map().clone().into_iter().collect(),
            default_ttls: state.default_ttls.keys().collect(),
            holds: state.holds.map().clone().into_iter().collect(),
            revocations: state.revocations,
            url_keys: state.url_keys.map().clone().into_iter().collect(),
            wal_stores: state.wal_stores.map().clone().into_iter().collect(),
            salt: state.salt,
            first_lineage_since_restore: state.first_lineage_since_restore,
            wal_servers: state.wal_servers.map().clone().into_iter().collect(),
            health: state.health.map().clone().into_iter().collect(),
            overridden_labels: state.overridden_labels.map().clone().into_iter().collect(),
            last_flags: state.last_flags.map().clone().into_iter().collect(),
            lease_bounds: state.lease_bounds.map().clone().into_iter().collect(),
            doubts: state.doubts.map().clone().into_iter().collect(),
            quotas: state.quotas.map().clone().into_iter().collect(),
            dropping: state.dropping.map().keys().copied().collect(),
            usage_reporters: state.usage_reporters.map().clone().into_iter().collect(),
            erasure: state.erasure,
            archive_snapshot_ms: state.archive_snapshot_ms,
            original_settings: state.original_settings.map().clone().into_iter().collect(),
            audited_settings: state.audited_settings.map().clone().into_iter().collect(),
            rolled_back: state.rolled_back.map().clone().into_iter().collect(),
        },
    };

    Encoding::of(state.version).append(&image, out)
}

/// Decodes an image. If there is a sink, a large state is flushed to it as it grows.
pub(super) fn decode(
    version: u32,
    index: u64,
    bytes: impl AsRef<[u8]>,
    sink: Option<Arc<dyn Sink>>,
) -> Result<State, LoadError> {
    let mut state = State { version, index, ..State::new() };
    state.storage.sink = sink;
    match version {
        V14 => restore(state, parse::<V14>(version, bytes)?),
        _ => restore(state, parse::<V15>(version, bytes)?),
    }
}

/// Decodes an image into memory.
pub(crate) fn decode_small(version: u32, index: u64, bytes: &[u8]) -> Result<State, DecodeError> {
    decode(version, index, bytes, None).map_err(LoadError::without_io)
}

/// Takes `bytes` by value, so that they are freed before the state is built.
fn parse<const FORMAT: u32>(
    version: u32,
    bytes: impl AsRef<[u8]>,
) -> Result<OwnedImage<FORMAT>, DecodeError> {
    Encoding::of(version).decode(bytes.as_ref()).map_err(|error| decode_error(version, error))
}

fn restore<const FORMAT: u32>(mut state: State, image: OwnedImage<FORMAT>) -> Result<State, LoadError> {
    image.streams.add_to(&mut state)?;
    state.next_stream = image.next_stream;
    state.active = image.active;
    state.ambiguous = image.added.ambiguous.into_iter().map(|id| (id, ())).collect();
    state.deployment = image.added.deployment;
    state.approvals = Table::from_lists(image.added.approvals, &image.added.approved_labels);
    state.labels = PrefixLabels::decode(&image.added.labels)?;
    state.relabelled = image.added.relabelled.into_iter().collect();
    state.forced = image.added.forced.into_iter().collect();
    for (stream, events) in image.added.history {
        state.history.insert(stream, events);
    }
    for (stream, member) in image.added.groups {
        state.groups.insert(stream, member);
    }

    for node in image.nodes {
        state.put_node(node);
    }
    state.live = image.live.into_iter().collect();
    for retired in image.retired {
        state.put_retired(retired);
    }

    state.policies = image.policies.into_iter().map(|policy| (policy.digest, policy)).collect();
    state.audit = image.audit.into_iter().collect();
    state.audited_settings = image.added.audited_settings.into_iter().collect();
    state.rolled_back = image.added.rolled_back.into_iter().collect();
    state.unlinked = image.unlinked.into_iter().map(|object| (object, ())).collect();
    state.loads = image.loads.into_iter().collect();

    for (id, retention) in image.retentions {
        state.put_retention(id, retention);
        state.spill()?;
    }
    state.defaults = image.added.defaults.into_iter().collect();
    state.default_ttls = image.added.default_ttls.into_iter().map(|id| (id, DefaultTtl)).collect();

    state.next_subscription = image.next_subscription;
    state.interests_index = image.interests_index;
    for subscription in image.subscriptions {
        if state.subscriptions.get(&subscription.id).is_none() {
            state.restore_subscription(subscription);
        }
    }
    for (id, original) in image.added.original_settings {
        state.keep_original_settings(id, original);
    }
    state.signing_keys = image.signing_keys.into_iter().collect();

    state.archive_floor = image.added.archive_floor;
    state.auto_rebalance = image.added.auto_rebalance;
    state.first_v15_stream = image.added.first_v15_stream;
    state.pins = image.added.pins.into_iter().collect();
    state.backup_runs = image.added.backup_runs.into_iter().collect();
    state.removed = image.added.removed.into_iter().collect();
    state.addresses = image.added.addresses.into_iter().collect();
    state.tokens = image.added.tokens.into_iter().collect();
    state.revocations = image.added.revocations;
    state.url_keys = image.added.url_keys.into_iter().collect();
    state.wal_stores = image.added.wal_stores.into_iter().collect();
    state.salt = image.added.salt;
    state.first_lineage_since_restore = image.added.first_lineage_since_restore;
    state.wal_servers = image.added.wal_servers.into_iter().collect();
    state.health = image.added.health.into_iter().collect();
    state.overridden_labels = image.added.overridden_labels.into_iter().collect();
    state.last_flags = image.added.last_flags.into_iter().collect();
    state.lease_bounds = image.added.lease_bounds.into_iter().collect();
    state.doubts = image.added.doubts.into_iter().collect();
    state.quotas = image.added.quotas.into_iter().collect();
    state.usage_reporters = image.added.usage_reporters.into_iter().collect();
    state.holds = image.added.holds.into_iter().collect();
    state.erasure = image.added.erasure;
    state.archive_snapshot_ms = image.added.archive_snapshot_ms;
    state.dropping = image.added.dropping.into_iter().map(|id| (id, Dropping)).collect();

    for (object, bytes) in image.dead {
        state.set_dead_bytes(object, bytes);
    }
    state.spill()?;
    Ok(state)
}

/// The encoded state. `OwnedImage` must have the same fields in the same order.
#[derive(Serialize)]
struct Image<'a> {
    next_stream: StreamId,
    active: Active,
    streams: Streams<'a>,
    nodes: Vec<&'a Node>,
    live: Vec<(Session, &'a Progress)>,
    retired: Vec<&'a Retired>,
    policies: Vec<&'a Policy>,
    audit: Vec<(u64, &'a Audit)>,
    unlinked: Vec<ObjectKey>,
    dead: Vec<(ObjectKey, u64)>,
    loads: Vec<(NodeId, Reported)>,
    retentions: Vec<(StreamId, Retention)>,
    next_subscription: SubscriptionId,
    interests_index: u64,
    subscriptions: Vec<&'a Subscription>,
    signing_keys: Vec<(u64, &'a SigningKey)>,
    #[serde(skip_serializing_if = "is_default")]
    added: Added,
}

#[derive(Deserialize)]
struct OwnedImage<const FORMAT: u32> {
    next_stream: StreamId,
    active: Active,
    streams: StoredStreams<FORMAT>,
    nodes: Vec<Node>,
    live: Vec<(Session, Progress)>,
    retired: Vec<Retired>,
    policies: Vec<Policy>,
    audit: Vec<(u64, Audit)>,
    unlinked: Vec<ObjectKey>,
    dead: Vec<(ObjectKey, u64)>,
    loads: Vec<(NodeId, Reported)>,
    retentions: Vec<(StreamId, Retention)>,
    next_subscription: SubscriptionId,
    interests_index: u64,
    subscriptions: Vec<Subscription>,
    signing_keys: Vec<(u64, SigningKey)>,
    #[serde(default)]
    added: Added,
}

extension! {
    /// The tables and scalars that version 14 lacks.
    struct Added {
        1 => removed: Vec<(NodeId, Removal)>,
        4 => pins: Vec<(u64, Pin)>,
        7 => archive_floor: ArchiveFloor,
        8 => first_v15_stream: Option<StreamId>,
        9 => ambiguous: Vec<StreamId>,
        11 => deployment: Deployment,
        12 => approvals: Vec<(StreamId, NodeId)>,
        13 => history: Vec<(StreamId, Arc<[Event]>)>,
        14 => addresses: Vec<(NodeId, Addresses)>,
        15 => auto_rebalance: AutoRebalance,
        16 => tokens: Vec<(TokenId, Arc<Token>)>,
        17 => revocations: u64,
        18 => url_keys: Vec<(u64, UrlKey)>,
        19 => wal_stores: Vec<(Session, WalStore)>,
        20 => groups: Vec<(StreamId, Member)>,
        23 => defaults: Vec<(String, Defaults)>,
        24 => default_ttls: Vec<StreamId>,
        25 => salt: Option<OffsetSalt>,
        26 => wal_servers: Vec<(Session, WalServers)>,
        27 => doubts: Vec<(StreamId, Doubt)>,
        28 => health: Vec<(NodeId, Health)>,
        29 => lease_bounds: Vec<(Session, LeaseBound)>,
        30 => quotas: Vec<(String, Quotas)>,
        31 => dropping: Vec<StreamId>,
        32 => erasure: Schedule,
        33 => archive_snapshot_ms: Option<u64>,
        34 => overridden_labels: Vec<(NodeId, OverriddenLabels)>,
        35 => original_settings: Vec<(SubscriptionId, OriginalSettings)>,
        36 => audited_settings: Vec<(u64, AuditedSettings)>,
        37 => first_lineage_since_restore: Option<StreamId>,
        38 => backup_runs: Vec<(u64, LastRun)>,
        41 => forced: Vec<(StreamId, Forced)>,
        42 => last_flags: Vec<(NodeId, Flags)>,
        44 => rolled_back: Vec<(u64, RolledBackActivation)>,
        48 => holds: Vec<(String, Hold)>,
        51 => usage_reporters: Vec<(NodeId, Reporter)>,
        45 => labels: Bytes,
        46 => approved_labels: BTreeMap<StreamId, u64>,
        47 => relabelled: Vec<(Arc<str>, Relabelled)>,
    }
}
