//! The snapshot format: magic, version, checksum, body. No IO.
//!
//! Decoding never panics, and rejects a state whose digests differ from the recorded ones.

mod streams;

use crate::access::{Token, TokenId, UrlKey};
use crate::addresses::Addresses;
use crate::archive::ArchiveFloor;
use crate::auto_rebalance::AutoRebalance;
use crate::codec::{self, Encoding};
use crate::command::Piece;
use crate::contents::Dropping;
use crate::decision::{Deployment, Event, Member};
use crate::defaults::{DefaultTtl, Defaults};
use crate::digest::Digests;
use crate::erasure::{Mark, RemnantKey, RemnantRow, Schedule};
use crate::extension::{extension, is_default};
use crate::health::{Health, LeaseBound};
use crate::model::*;
use crate::objects::ObjectRange;
use crate::pin::Pin;
use crate::records::*;
use crate::removal::Removal;
use crate::runs::Runs;
use crate::salt::OffsetSalt;
use crate::state::State;
use crate::subscription::model::{SigningKey, Subscription};
use crate::tenant::Quotas;
use crate::version::{self, V14, V15};
use crate::wal_server::{Doubt, WalServers};
use crate::wal_store::WalStore;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use streams::{RestoredStreams, Streams};

const MAGIC: &[u8; 8] = b"hwstate\n";
/// The newest snapshot format. A snapshot is written in the cluster version of its state.
pub const VERSION: u32 = version::LATEST;
const HEADER: usize = MAGIC.len() + 4 + 32;

/// Why a snapshot cannot be decoded.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DecodeError {
    /// The input is too short or has the wrong magic number.
    #[error("not a metadata snapshot")]
    NotASnapshot,
    /// Written by another version of this program.
    #[error("{}", unsupported(*.found))]
    Version {
        /// The snapshot's version.
        found: u32,
    },
    /// The checksum does not match.
    #[error("the snapshot is damaged: its checksum does not match")]
    Checksum,
    /// The checksum matches, but the contents are invalid.
    #[error("the snapshot is malformed: {0}")]
    Malformed(String),
    /// The decoded state's digests differ from the recorded ones.
    #[error("snapshot digest mismatch after decoding")]
    Digests,
}

/// Encodes a state.
pub fn encode(state: &State) -> Vec<u8> {
    let image = Image {
        next_stream: state.next_stream,
        active: state.active.clone(),
        streams: Streams(state),
        nodes: state.nodes.map().values().collect(),
        live: state.live.map().iter().map(|(session, progress)| (*session, progress)).collect(),
        retired: state.retired.map().values().collect(),
        policies: state.policies.map().values().collect(),
        audit: state.audit.map().iter().map(|(number, audit)| (*number, audit)).collect(),
        unlinked: state.unlinked.map().keys().copied().collect(),
        dead: state.dead.map().iter().map(|(object, bytes)| (*object, *bytes)).collect(),
        loads: state.loads.map().iter().map(|(node, reported)| (*node, *reported)).collect(),
        retentions: state.retentions.map().iter().map(|(id, retention)| (*id, *retention)).collect(),
        next_subscription: state.next_subscription,
        interests_index: state.interests_index,
        subscriptions: state.subscriptions.map().values().map(|subscription| &**subscription).collect(),
        signing_keys: state.signing_keys.map().iter().map(|(number, key)| (*number, key)).collect(),
        added: Added {
            ambiguous: state.ambiguous.map().keys().copied().collect(),
            deployment: state.deployment.clone(),
            approvals: state.approvals.map().clone().into_iter().collect(),
            history: state.history.events.map().clone().into_iter().collect(),
            groups: state.groups.members.map().clone().into_iter().collect(),
            removed: state.removed.map().clone().into_iter().collect(),
            addresses: state.addresses.map().clone().into_iter().collect(),
            pins: state.pins.map().clone().into_iter().collect(),
            archive_floor: state.archive_floor,
            auto_rebalance: state.auto_rebalance,
            first_v15_stream: state.first_v15_stream,
            tokens: state.tokens.map().clone().into_iter().collect(),
            defaults: state.defaults.map().clone().into_iter().collect(),
            default_ttls: state.default_ttls.map().keys().copied().collect(),
            revocations: state.revocations,
            url_keys: state.url_keys.map().clone().into_iter().collect(),
            wal_stores: state.wal_stores.map().clone().into_iter().collect(),
            salt: state.salt,
            wal_servers: state.wal_servers.map().clone().into_iter().collect(),
            health: state.health.map().clone().into_iter().collect(),
            lease_bounds: state.lease_bounds.map().clone().into_iter().collect(),
            doubts: state.doubts.map().clone().into_iter().collect(),
            quotas: state.quotas.map().clone().into_iter().collect(),
            discarded: state.discarded.map().clone().into_iter().collect(),
            dropping: state.dropping.map().keys().copied().collect(),
            first_new_streams: state
                .subscriptions()
                .map(|it| (it.id, it.cursors.first_new))
                .filter(|(_, first_new)| !is_default(first_new))
                .collect(),
            earlier_checkpoints: state.earlier_checkpoints.map().clone().into_iter().collect(),
            unchecked: state.unchecked.map().clone().into_iter().collect(),
            remnants: state.remnants.map().clone().into_iter().collect(),
            erasure: state.erasure,
            archive_snapshot_ms: state.archive_snapshot_ms,
        },
    };
    let mut bytes = vec![0; HEADER];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&state.version.to_le_bytes());
    let encoding = Encoding::of(state.version);
    let bytes = encoding.append(&(state.digests(), state.index), bytes);
    let mut bytes = encoding.append(&image, bytes);
    let checksum = Sha256::digest(&bytes[HEADER..]);
    bytes[12..HEADER].copy_from_slice(&checksum);
    bytes
}

/// Decodes a state and verifies its checksum and digests.
pub fn decode(bytes: &[u8]) -> Result<State, DecodeError> {
    let (version, body) = body(bytes)?;
    if Sha256::digest(body)[..] != bytes[12..HEADER] {
        return Err(DecodeError::Checksum);
    }
    let ((digests, index), rest) = summary(version, body)?;
    let encoding = Encoding::of(version);
    let state = match version {
        V14 => encoding.decode(rest).map(|image| restore::<V14>(version, index, image)),
        _ => encoding.decode(rest).map(|image| restore::<V15>(version, index, image)),
    };
    let state = state.map_err(|error| decode_error(version, error))?;
    if state.digests() == digests { Ok(state) } else { Err(DecodeError::Digests) }
}

/// Checks the header and returns the version and the body.
fn body(bytes: &[u8]) -> Result<(u32, &[u8]), DecodeError> {
    if bytes.len() < HEADER || &bytes[..8] != MAGIC {
        return Err(DecodeError::NotASnapshot);
    }
    match bytes[8..12].try_into().map(u32::from_le_bytes).unwrap_or_default() {
        found if version::is_supported(found) => Ok((found, &bytes[HEADER..])),
        found => Err(DecodeError::Version { found }),
    }
}

/// The digests and log index, which precede the image.
type Summary = (Digests, u64);

fn summary(version: u32, body: &[u8]) -> Result<(Summary, &[u8]), DecodeError> {
    Encoding::of(version).take(body).map_err(|error| decode_error(version, error))
}

fn decode_error(found: u32, error: codec::DecodeError) -> DecodeError {
    match error {
        codec::DecodeError::UnsupportedVersion(_) => DecodeError::Version { found },
        codec::DecodeError::Malformed(why) => DecodeError::Malformed(why),
    }
}

fn unsupported(found: u32) -> String {
    if version::is_supported(found) {
        format!("the snapshot has version {found}, but contains fields or variants of a newer build")
    } else {
        format!("the snapshot has version {found}, this program reads versions {V14} to {VERSION}")
    }
}

fn restore<const FORMAT: u32>(version: u32, index: u64, image: OwnedImage<FORMAT>) -> State {
    let RestoredStreams(mut state) = image.streams;
    state.version = version;
    state.index = index;
    state.next_stream = image.next_stream;
    state.active = image.active;
    state.ambiguous = image.added.ambiguous.into_iter().map(|id| (id, ())).collect();
    state.deployment = image.added.deployment;
    state.approvals = image.added.approvals.into_iter().collect();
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
    state.unlinked = image.unlinked.into_iter().map(|object| (object, ())).collect();
    state.loads = image.loads.into_iter().collect();
    for (id, retention) in image.retentions {
        state.put_retention(id, retention);
    }
    state.defaults = image.added.defaults.into_iter().collect();
    state.default_ttls = image.added.default_ttls.into_iter().map(|id| (id, DefaultTtl)).collect();
    state.next_subscription = image.next_subscription;
    state.interests_index = image.interests_index;
    for mut subscription in image.subscriptions {
        let first_new = image.added.first_new_streams.get(&subscription.id);
        subscription.cursors.first_new = first_new.copied().unwrap_or_default();
        if state.subscriptions.get(&subscription.id).is_none() {
            state.restore_subscription(subscription);
        }
    }
    state.signing_keys = image.signing_keys.into_iter().collect();
    state.archive_floor = image.added.archive_floor;
    state.auto_rebalance = image.added.auto_rebalance;
    state.first_v15_stream = image.added.first_v15_stream;
    state.pins = image.added.pins.into_iter().collect();
    state.removed = image.added.removed.into_iter().collect();
    state.addresses = image.added.addresses.into_iter().collect();
    state.tokens = image.added.tokens.into_iter().collect();
    state.revocations = image.added.revocations;
    state.url_keys = image.added.url_keys.into_iter().collect();
    state.wal_stores = image.added.wal_stores.into_iter().collect();
    state.salt = image.added.salt;
    state.wal_servers = image.added.wal_servers.into_iter().collect();
    state.health = image.added.health.into_iter().collect();
    state.lease_bounds = image.added.lease_bounds.into_iter().collect();
    state.doubts = image.added.doubts.into_iter().collect();
    state.quotas = image.added.quotas.into_iter().collect();
    state.remnants = image.added.remnants.into_iter().collect();
    state.erasure = image.added.erasure;
    state.archive_snapshot_ms = image.added.archive_snapshot_ms;
    for (id, runs) in image.added.discarded {
        state.restore_runs(id, &runs);
        state.discarded.insert(id, runs);
    }
    state.dropping = image.added.dropping.into_iter().map(|id| (id, Dropping)).collect();
    for (id, earlier) in image.added.earlier_checkpoints {
        earlier.iter().for_each(|checkpoint| state.link(Piece::Checkpoint(*checkpoint)));
        state.earlier_checkpoints.insert(id, earlier);
    }
    // Last, because adding a reference changes these.
    state.unchecked = image.added.unchecked.into_iter().collect();
    for (object, bytes) in image.dead {
        state.set_dead_bytes(object, bytes);
    }
    state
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
    streams: RestoredStreams<FORMAT>,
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
        31 => discarded: Vec<(StreamId, Runs)>,
        32 => dropping: Vec<StreamId>,
        33 => earlier_checkpoints: Vec<(StreamId, Arc<[Checkpoint]>)>,
        34 => first_new_streams: BTreeMap<SubscriptionId, StreamId>,
        35 => unchecked: Vec<(ObjectRange, Mark)>,
        36 => remnants: Vec<(RemnantKey, RemnantRow)>,
        37 => erasure: Schedule,
        38 => archive_snapshot_ms: Option<u64>,
    }
}

/// Digests of a snapshot, read without decoding the rest of it. The checksum is not verified.
pub fn peek(bytes: &[u8]) -> Result<(Digests, u64), DecodeError> {
    let (version, body) = body(bytes)?;
    Ok(summary(version, body)?.0)
}
