//! Cluster state in persistent maps, so that clones are cheap and independent.
//!
//! The mutators here keep derived data in sync: ownership indexes, names and digests. Those for runs and
//! checkpoints are in `contents.rs`, the rules in `apply/` and the queries in `view.rs`.

use crate::access::{Token, TokenId, UrlKey};
use crate::addresses::Addresses;
use crate::archive::ArchiveFloor;
use crate::audit::{AuditedSettings, RolledBackActivation};
use crate::auto_rebalance::AutoRebalance;
use crate::closing::{Closing, is_unattended};
use crate::command::Piece;
use crate::contents::{Dropping, RunTotals};
use crate::decision::{Approval, Deployment, Forced, Groups, History, Relabelled};
use crate::defaults::{DefaultTtl, Defaults};
use crate::digest::{Digests, Sum, Sums, Table};
use crate::entry_hash::hash_scalars;
use crate::erasure::{Mark, RemnantKey, RemnantRow, Schedule, has_trimmed_run};
use crate::flags::Flags;
use crate::health::{Health, LeaseBound};
use crate::hold::Hold;
use crate::labels::OverriddenLabels;
use crate::metering::{Metered, Reporter};
use crate::model::*;
use crate::names::Names;
use crate::objects::{ObjectRange, References};
use crate::pin::{LastRun, Pin};
use crate::prefix_labels::PrefixLabels;
use crate::records::*;
use crate::removal::Removal;
use crate::retention::{TrimEntry, TrimSchedule};
use crate::runs::Runs;
use crate::salt::OffsetSalt;
use crate::storage::Storage;
use crate::storage::layer::{Index, Layer, Unhashed};
use crate::storage::streams::StreamTable;
use crate::subscription::follow::Following;
use crate::subscription::model::{OriginalSettings, SigningKey, Subscription};
use crate::tenant::{Quotas, Usage};
use crate::version::V14;
use crate::wal_server::{Doubt, WalServers};
use crate::wal_store::WalStore;
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// The result of applying the metadata log.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) index: u64,
    pub(crate) version: u32,
    pub(crate) next_stream: StreamId,
    /// The value of `next_stream` when the cluster left version 14.
    pub(crate) first_v15_stream: Option<StreamId>,
    pub(crate) salt: Option<OffsetSalt>,
    /// Offset lineages with a lower id began before the last restore, or the last start of the whole cluster.
    pub(crate) first_lineage_since_restore: Option<StreamId>,
    pub(crate) active: Active,
    pub(crate) deployment: Deployment,
    /// The node that may open each stream under the current constraints.
    pub(crate) approvals: Table<StreamId, Approval>,
    /// The forced transfers under the current constraints. From cluster version 23.
    pub(crate) forced: Table<StreamId, Forced>,
    /// From cluster version 23.
    pub(crate) labels: PrefixLabels,
    /// The prefixes whose streams may have to leave their nodes, because their labels have changed.
    pub(crate) relabelled: Table<Arc<str>, Relabelled>,
    pub(crate) history: History,
    pub(crate) groups: Groups,
    pub(crate) streams: StreamTable,
    /// The checkpoints below the one in the stream, oldest first.
    pub(crate) earlier_checkpoints: Layer<StreamId, Arc<[Checkpoint]>>,
    /// The runs of removed streams that have yet to be dropped.
    pub(crate) discarded: Table<StreamId, Runs>,
    pub(crate) dropping: Table<StreamId, Dropping>,
    pub(crate) ambiguous: Table<StreamId, ()>,
    pub(crate) nodes: Table<NodeId, Node>,
    pub(crate) live: Table<Session, Progress>,
    pub(crate) retired: Table<Session, Retired>,
    pub(crate) removed: Table<NodeId, Removal>,
    pub(crate) addresses: Table<NodeId, Addresses>,
    pub(crate) wal_stores: Table<Session, WalStore>,
    pub(crate) wal_servers: Table<Session, WalServers>,
    pub(crate) doubts: Table<StreamId, Doubt>,
    pub(crate) health: Table<NodeId, Health>,
    pub(crate) overridden_labels: Table<NodeId, OverriddenLabels>,
    /// Of the nodes that have no session. From cluster version 23.
    pub(crate) last_flags: Table<NodeId, Flags>,
    pub(crate) lease_bounds: Table<Session, LeaseBound>,
    pub(crate) policies: Table<Digest, Policy>,
    pub(crate) audit: Table<u64, Audit>,
    /// By the number of the entry in `audit`.
    pub(crate) audited_settings: Table<u64, AuditedSettings>,
    /// By the number of the rollback in `audit`.
    pub(crate) rolled_back: Table<u64, RolledBackActivation>,
    pub(crate) unlinked: Layer<ObjectKey, ()>,
    /// Unreferenced bytes in objects that still contain live data.
    pub(crate) dead: Layer<ObjectKey, u64>,
    pub(crate) unchecked: Layer<ObjectRange, Mark>,
    pub(crate) remnants: Layer<RemnantKey, RemnantRow>,
    pub(crate) erasure: Schedule,
    pub(crate) loads: Table<NodeId, Reported>,
    /// The limits of the streams that have any.
    pub(crate) retentions: Layer<StreamId, Retention>,
    pub(crate) defaults: Table<String, Defaults>,
    pub(crate) default_ttls: Layer<StreamId, DefaultTtl>,
    pub(crate) closings: Layer<StreamId, Closing>,
    /// From cluster version 23.
    pub(crate) holds: Table<String, Hold>,
    pub(crate) quotas: Table<String, Quotas>,
    /// By prefix, with a trailing slash. From cluster version 23, as is `usage_reporters`.
    pub(crate) metered: Layer<Arc<str>, Metered>,
    pub(crate) usage_reporters: Table<NodeId, Reporter>,
    pub(crate) next_subscription: SubscriptionId,
    /// The log index at which a subscription was last created or linked to a stream.
    pub(crate) interests_index: u64,
    pub(crate) subscriptions: Table<SubscriptionId, Arc<Subscription>>,
    pub(crate) original_settings: Table<SubscriptionId, OriginalSettings>,
    pub(crate) signing_keys: Table<u64, SigningKey>,
    pub(crate) pins: Table<u64, Pin>,
    /// By destination. From cluster version 23.
    pub(crate) backup_runs: Table<u64, LastRun>,
    pub(crate) archive_floor: ArchiveFloor,
    /// When the floor last rose, from cluster version 18.
    pub(crate) archive_snapshot_ms: Option<u64>,
    pub(crate) auto_rebalance: AutoRebalance,
    pub(crate) tokens: Table<TokenId, Arc<Token>>,
    pub(crate) revocations: u64,
    pub(crate) url_keys: Table<u64, UrlKey>,
    pub(crate) derived: Derived,
    pub(crate) storage: Storage,
}

/// Derived indexes, maintained incrementally. Those in memory follow the streams that are in use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Derived {
    pub(crate) names: Names,
    /// The streams and bytes below each directory.
    pub(crate) usage: Layer<Arc<str>, Unhashed<(u64, u64)>>,
    /// A copy of the limits of open streams, which each append looks up.
    pub(crate) open_retentions: OrdMap<StreamId, Retention>,
    pub(crate) placed: OrdMap<NodeId, OrdSet<StreamId>>,
    pub(crate) open: OrdMap<Session, OrdSet<StreamId>>,
    pub(crate) refused: OrdSet<StreamId>,
    /// Damaged streams that are not deleted.
    pub(crate) damaged: OrdSet<StreamId>,
    pub(crate) totals: Totals,
    /// Pending transfers by source and by target.
    pub(crate) leaving: OrdSet<(NodeId, StreamId)>,
    pub(crate) coming: OrdSet<(NodeId, StreamId)>,
    pub(crate) runs: RunTotals,
    pub(crate) references: Layer<ObjectKey, Unhashed<References>>,
    /// The sum of the hashes of their keys. Zero below cluster version 20.
    pub(crate) referenced: Sum,
    /// Objects in which at most a quarter of the bytes is live.
    pub(crate) sparse: Index<ObjectKey>,
    /// Streams with a run that begins before their first retained position.
    pub(crate) trimmed: Index<StreamId>,
    pub(crate) unrecovered: OrdSet<Session>,
    pub(crate) engines: OrdMap<Digest, u32>,
    /// Pairs of source and fork.
    pub(crate) forks: Index<(StreamId, StreamId)>,
    /// Streams that have an expiry and are not open, by expiry time.
    pub(crate) expiring: Index<(u64, StreamId)>,
    /// Streams that have a close timer and are not open, by the time at which it runs out.
    pub(crate) due_closes: Index<(u64, StreamId)>,
    pub(crate) trims: TrimSchedule,
    pub(crate) following: Following,
}

/// The number of streams in each ownership state, excluding deleted streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Created but not placed.
    pub unplaced: u64,
    /// Placed but not open.
    pub placed: u64,
    /// Open, including in ended sessions that await recovery.
    pub opened: u64,
    /// Flushed and released.
    pub released: u64,
}

impl Totals {
    /// All streams.
    pub fn total(&self) -> u64 {
        self.unplaced + self.placed + self.opened + self.released
    }

    fn of(&mut self, ownership: Ownership) -> &mut u64 {
        match ownership {
            Ownership::Unplaced | Ownership::Refused(_) => &mut self.unplaced,
            Ownership::Placed(_) => &mut self.placed,
            Ownership::Opened(_) => &mut self.opened,
            Ownership::Released(_) => &mut self.released,
        }
    }
}

impl Default for State {
    fn default() -> Self {
        State::new()
    }
}

impl State {
    /// The state before the first entry.
    pub fn new() -> State {
        State {
            index: 0,
            version: V14,
            next_stream: StreamId(1),
            first_v15_stream: None,
            salt: None,
            first_lineage_since_restore: None,
            active: Active::default(),
            deployment: Deployment::default(),
            approvals: Table::new(),
            forced: Table::new(),
            labels: PrefixLabels::new(),
            relabelled: Table::new(),
            history: History::new(),
            groups: Groups::new(),
            streams: StreamTable::default(),
            earlier_checkpoints: Layer::new(),
            discarded: Table::new(),
            dropping: Table::new(),
            ambiguous: Table::new(),
            nodes: Table::new(),
            live: Table::new(),
            retired: Table::new(),
            removed: Table::new(),
            addresses: Table::new(),
            wal_stores: Table::new(),
            wal_servers: Table::new(),
            doubts: Table::new(),
            health: Table::new(),
            overridden_labels: Table::new(),
            last_flags: Table::new(),
            lease_bounds: Table::new(),
            policies: Table::new(),
            audit: Table::new(),
            audited_settings: Table::new(),
            rolled_back: Table::new(),
            unlinked: Layer::new(),
            dead: Layer::new(),
            unchecked: Layer::new(),
            remnants: Layer::new(),
            erasure: Schedule::default(),
            loads: Table::new(),
            retentions: Layer::new(),
            defaults: Table::new(),
            default_ttls: Layer::new(),
            closings: Layer::new(),
            holds: Table::new(),
            quotas: Table::new(),
            metered: Layer::new(),
            usage_reporters: Table::new(),
            next_subscription: SubscriptionId(1),
            interests_index: 0,
            subscriptions: Table::new(),
            original_settings: Table::new(),
            signing_keys: Table::new(),
            pins: Table::new(),
            backup_runs: Table::new(),
            archive_floor: ArchiveFloor::default(),
            archive_snapshot_ms: None,
            auto_rebalance: AutoRebalance::default(),
            tokens: Table::new(),
            revocations: 0,
            url_keys: Table::new(),
            derived: Derived::default(),
            storage: Storage::default(),
        }
    }

    /// The two digests, equal on every node that applied the same log.
    pub fn digests(&self) -> Digests {
        self.sums().digests()
    }

    pub(crate) fn sums(&self) -> Sums {
        let mut sums = hash_scalars(self);
        sums.add(self.streams.sums());
        sums.add(self.derived.runs.sums);
        sums.add(self.earlier_checkpoints.sums());
        sums.add(self.discarded.sums());
        sums.add(self.dropping.sums());
        sums.add(self.approvals.sums());
        sums.add(self.forced.sums());
        sums.add(self.labels.sums());
        sums.add(self.relabelled.sums());
        sums.add(self.history.events.sums());
        sums.add(self.groups.members.sums());
        sums.add(self.ambiguous.sums());
        sums.add(self.nodes.sums());
        sums.add(self.live.sums());
        sums.add(self.retired.sums());
        sums.add(self.removed.sums());
        sums.add(self.addresses.sums());
        sums.add(self.wal_stores.sums());
        sums.add(self.wal_servers.sums());
        sums.add(self.doubts.sums());
        sums.add(self.health.sums());
        sums.add(self.overridden_labels.sums());
        sums.add(self.last_flags.sums());
        sums.add(self.lease_bounds.sums());
        sums.add(self.policies.sums());
        sums.add(self.audit.sums());
        sums.add(self.audited_settings.sums());
        sums.add(self.rolled_back.sums());
        sums.add(self.unlinked.sums());
        sums.add(self.dead.sums());
        sums.add(self.unchecked.sums());
        sums.add(self.remnants.sums());
        sums.add(self.loads.sums());
        sums.add(self.retentions.sums());
        sums.add(self.defaults.sums());
        sums.add(self.default_ttls.sums());
        sums.add(self.closings.sums());
        sums.add(self.holds.sums());
        sums.add(self.quotas.sums());
        sums.add(self.metered.sums());
        sums.add(self.usage_reporters.sums());
        sums.add(self.subscriptions.sums());
        sums.add(self.original_settings.sums());
        sums.add(self.signing_keys.sums());
        sums.add(self.pins.sums());
        sums.add(self.backup_runs.sums());
        sums.add(self.tokens.sums());
        sums.add(self.url_keys.sums());
        sums
    }

    /// Stores a node's record and updates the engine counts.
    pub(crate) fn put_node(&mut self, node: Node) {
        if let Some(live) = self.nodes.get(&node.id).and_then(|old| old.live.clone()) {
            self.derived.forget_engine(live.info.engine);
        }
        if let Some(live) = &node.live {
            *self.derived.engines.entry(live.info.engine).or_default() += 1;
        }
        self.nodes.insert(node.id, node);
    }

    /// Stores the record of an ended session.
    pub(crate) fn put_retired(&mut self, retired: Retired) {
        if retired.recovered {
            self.derived.unrecovered.remove(&retired.session);
        } else {
            self.derived.unrecovered.insert(retired.session);
        }
        self.retired.insert(retired.session, retired);
    }

    /// Adds a stream with a fresh id.
    pub(crate) fn add_stream(&mut self, mut stream: Stream) -> StreamId {
        let id = self.next_stream;
        self.next_stream = StreamId(id.0 + 1);
        (stream.id, stream.offsets) = (id, id);
        self.add_name(&stream.name, id, Usage::of(&stream));
        self.restore_stream(stream);
        id
    }

    /// Adds a stream that already has an id, as when loading a snapshot. The caller must add its name.
    pub(crate) fn restore_stream(&mut self, stream: Stream) {
        let id = stream.id;
        let derived = &mut self.derived;
        derived.forks.rekey(None, stream.fork.map(|fork| (fork.source, id)));
        derived.index_ownership(&stream);
        derived.expiring(id, None, expires_at(&stream));
        derived.trimmed.update(id, false, has_trimmed_run(&stream));
        self.restore_runs(id, &stream.runs);
        stream.checkpoint.into_iter().for_each(|it| self.link(Piece::Checkpoint(it)));
        self.streams.insert(stream);
    }

    /// Changes a stream, and updates the usage of its prefixes and the indexes that depend on its runs.
    pub(crate) fn modify_stream<R>(
        &mut self,
        id: StreamId,
        change: impl FnOnce(&mut Stream) -> R,
    ) -> Option<R> {
        let retention = self.limits(id);
        let (result, was_unattended, is_unattended) = self.streams.modify(id, |stream| {
            let old_usage = Usage::of(stream);
            let old_trim = TrimEntry::of(stream, retention);
            let was_trimmed = has_trimmed_run(stream);
            let was_unattended = is_unattended(stream);
            let result = change(stream);
            self.derived.trimmed.update(id, was_trimmed, has_trimmed_run(stream));
            self.derived.change_usage(&stream.name, old_usage, Usage::of(stream));
            self.derived.trims.update(id, old_trim, TrimEntry::of(stream, retention));
            (result, was_unattended, is_unattended(stream))
        })?;
        if was_unattended != is_unattended {
            self.index_close_timer(id, is_unattended);
        }
        Some(result)
    }

    /// Changes a stream and updates derived data. `change` must not touch the runs or the checkpoint.
    pub(crate) fn change_stream(&mut self, id: StreamId, change: impl FnOnce(&mut Stream)) {
        let changed = self.modify_stream(id, |stream| {
            let seen = |it: &Stream| (it.ownership, it.transfer, it.deleted, expires_at(it));
            let old = seen(stream);
            let epoch = stream.epoch;
            let start = stream.start;
            change(stream);

            // Only in debug builds, because a panic here would stop every node.
            debug_assert!(epoch <= stream.epoch, "the epoch of a stream must not fall");
            debug_assert!(
                (start..=stream.end).contains(&stream.start),
                "a stream's start may only advance to its end"
            );
            (old, seen(stream), stream.damaged && !stream.deleted)
        });
        let Some((old, new, damaged)) = changed else {
            return;
        };

        if damaged {
            self.derived.damaged.insert(id);
        } else if self.derived.damaged.contains(&id) {
            self.derived.damaged.remove(&id);
        }

        let (owner, transfer, deleted, life) = old;
        let (new_owner, new_transfer, new_deleted, new_life) = new;
        if (owner, deleted) != (new_owner, new_deleted) {
            if !deleted {
                self.derived.uncount(id, owner);
            }
            if !new_deleted {
                self.derived.count(id, new_owner);
            }
        }
        if matches!(owner, Ownership::Opened(_)) != matches!(new_owner, Ownership::Opened(_)) {
            self.index_retention(id);
        }

        self.groups.update(id, new_owner, new_transfer);
        self.derived.transferring(id, transfer, new_transfer);
        self.derived.expiring(id, life, new_life);
        if new_deleted && !deleted {
            self.notify_followers_of(id);
        }
    }

    /// Starts a new offset lineage at the committed end.
    pub(crate) fn start_lineage(&mut self, id: StreamId) {
        let offsets = self.next_stream;
        self.next_stream = StreamId(offsets.0 + 1);
        self.change_stream(id, |stream| {
            stream.losses.push((stream.end, stream.offsets));
            stream.offsets = offsets;
        });
    }

    /// Records that data past the committed end was lost. Readers of the lost records must not skip their
    /// replacements, so this starts a new offset lineage, rewinds cursors and fences current workers.
    pub(crate) fn record_loss(&mut self, id: StreamId) {
        self.start_lineage(id);
        self.change_stream(id, |stream| stream.damaged = true);
        self.rewind_followers(id);
    }

    /// Moves cursors beyond the committed end back to it, and ends the wakes of their subscriptions.
    pub(crate) fn rewind_followers(&mut self, id: StreamId) {
        let Some(stream) = self.stream(id).cloned() else { return };
        let followers: Vec<SubscriptionId> = self.followers(&stream.name).map(|it| it.id).collect();
        for follower in followers {
            self.change_subscription(follower, &[id], |subscription| {
                subscription.wake = None;
                if subscription.cursors.get(id).is_some_and(|cursor| cursor > stream.end) {
                    subscription.cursors.set(id, stream.end);
                }
            });
        }
    }

    /// Removes a stream. Objects that become unreferenced are queued for deletion.
    pub(crate) fn remove_stream(&mut self, id: StreamId) {
        self.put_retention(id, Retention::default());
        self.put_closing(id, Closing::default());
        let Some(stream) = self.streams.remove(id) else {
            return;
        };
        if !stream.deleted {
            self.derived.uncount(id, stream.ownership);
        }
        self.derived.damaged.remove(&id);
        self.ambiguous.remove(&id);
        self.approvals.remove(&id);
        self.forced.remove(&id);
        self.history.remove(id);
        self.groups.remove(id);
        self.derived.transferring(id, stream.transfer, None);
        self.derived.expiring(id, expires_at(&stream), None);
        self.default_ttls.remove(&id);
        self.doubts.remove(&id);
        self.derived.forks.rekey(stream.fork.map(|fork| (fork.source, id)), None);
        self.derived.trimmed.update(id, has_trimmed_run(&stream), false);
        self.derived.change_usage(&stream.name, Usage::of(&stream), Usage::default());
        self.mark_remnants(id, None);
        self.discard_contents(&stream);
        self.notify_followers(&stream, true);
        // Last, because finding the followers resolves the name.
        self.remove_name(&stream.name);
    }
}

impl Derived {
    /// Adds a stream to the totals and to the indexes in memory.
    pub(crate) fn index_ownership(&mut self, stream: &Stream) {
        if !stream.deleted {
            self.count(stream.id, stream.ownership);
            self.damaged.extend(stream.damaged.then_some(stream.id));
        }
        self.transferring(stream.id, None, stream.transfer);
    }

    fn count(&mut self, id: StreamId, ownership: Ownership) {
        *self.totals.of(ownership) += 1;
        match ownership {
            Ownership::Placed(node) => {
                self.placed.entry(node).or_default().insert(id);
            }
            Ownership::Opened(session) => {
                self.open.entry(session).or_default().insert(id);
            }
            Ownership::Refused(_) => {
                self.refused.insert(id);
            }
            Ownership::Unplaced | Ownership::Released(_) => {}
        }
    }

    fn uncount(&mut self, id: StreamId, ownership: Ownership) {
        *self.totals.of(ownership) -= 1;
        match ownership {
            Ownership::Placed(node) => remove_from_set(&mut self.placed, node, id),
            Ownership::Opened(session) => remove_from_set(&mut self.open, session, id),
            Ownership::Refused(_) => {
                self.refused.remove(&id);
            }
            Ownership::Unplaced | Ownership::Released(_) => {}
        }
    }

    fn transferring(&mut self, id: StreamId, old: Option<Transfer>, new: Option<Transfer>) {
        if let Some(Transfer { source, target }) = old {
            self.leaving.remove(&(source, id));
            self.coming.remove(&(target, id));
        }
        if let Some(Transfer { source, target }) = new {
            self.leaving.insert((source, id));
            self.coming.insert((target, id));
        }
    }

    fn expiring(&mut self, id: StreamId, old: Option<u64>, new: Option<u64>) {
        self.expiring.rekey(old.map(|at| (at, id)), new.map(|at| (at, id)));
    }

    fn forget_engine(&mut self, engine: Digest) {
        match self.engines.get_mut(&engine) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.engines.remove(&engine);
            }
        }
    }
}

/// When a stream expires, if the state can tell. Only the owner sees the touches that renew an open stream,
/// and a damaged stream cannot be renewed until an operator acts.
fn expires_at(stream: &Stream) -> Option<u64> {
    if stream.deleted || stream.damaged || matches!(stream.ownership, Ownership::Opened(_)) {
        return None;
    }
    match stream.expiry {
        Expiry::Never => None,
        Expiry::At(at) => Some(at),
        Expiry::Ttl(seconds) => {
            let touched = stream.touched_ms.max(stream.created_ms);
            Some(touched.saturating_add(seconds.saturating_mul(1000)))
        }
    }
}

pub(crate) fn remove_from_set<K: Ord + Clone, V: Ord + Clone>(
    sets: &mut OrdMap<K, OrdSet<V>>,
    key: K,
    id: V,
) {
    if let Some(set) = sets.get_mut(&key) {
        set.remove(&id);
        if set.is_empty() {
            sets.remove(&key);
        }
    }
}
