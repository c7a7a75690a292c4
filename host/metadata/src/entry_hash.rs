//! Assigns each field of the state to the fencing or the placement digest.
//!
//! Structs are destructured exhaustively, so that a new field does not compile until it is assigned. Anything
//! that a policy can influence is placement and the rest is fencing: that a decision was made is fencing,
//! and its result is placement.

use crate::digest::{EntryHash, Sum, Sums, hash};
use crate::extension::is_default;
use crate::model::*;
use crate::records::*;
use crate::state::State;
use crate::subscription::model::*;
use crate::version::V14;
use std::sync::Arc;

impl EntryHash<StreamId> for Stream {
    fn hash_entry(&self, _: &StreamId) -> Sums {
        let Stream {
            id,
            name,
            content_type,
            created_ms,
            expiry,
            touched_ms,
            ownership,
            epoch,
            transfer,
            start,
            end,
            eof,
            runs: _,
            checkpoint,
            damaged,
            offsets,
            losses,
            fork,
            forks,
            deleted,
        } = self;

        let (kind, placement) = match *ownership {
            Ownership::Placed(node) => (Ownership::Placed(NodeId(0)), hash("placed", &(id, node))),
            Ownership::Refused(from) => (Ownership::Placed(NodeId(0)), hash("refused", &(id, from))),
            other => (other, Sum::default()),
        };

        let identity = (id, name, content_type, created_ms, expiry, fork);
        let owner = (kind, epoch, transfer, touched_ms);
        let content = (start, end, eof, checkpoint, (damaged, offsets, losses), forks, deleted);
        Sums { fencing: hash("stream", &(identity, owner, content)), placement }
    }
}

pub(crate) fn hash_run(stream: StreamId, run: &Run) -> Sums {
    Sums::fencing(hash("run", &(stream, run)))
}

impl EntryHash<NodeId> for Node {
    fn hash_entry(&self, _: &NodeId) -> Sums {
        let Node { id, highest, live, slots, labels, draining } = self;
        Sums::fencing(hash("node", &(id, highest, live, slots, labels, draining)))
    }
}

/// The contribution of a session's progress to both digests.
fn hash_progress(session: Session, progress: &Progress) -> Sums {
    let Progress { trim, number, last } = progress;
    let entry = last.as_ref().map(|last| last.entry);
    let answers = last.iter().flat_map(|last| last.answers.iter().enumerate());
    let mut fencing = Vec::new();
    let mut placement = Vec::new();
    for (index, answer) in answers {
        match answer {
            CachedOutcome::Fencing(outcome) => fencing.push((index, outcome)),
            CachedOutcome::Placement(outcome) => placement.push((index, outcome)),
        }
    }
    let mut sums = Sums::fencing(hash("progress", &(session, trim, number, entry, fencing)));
    if !placement.is_empty() {
        sums.placement = hash("answers", &(session, placement));
    }
    sums
}

impl EntryHash<Session> for Progress {
    fn hash_entry(&self, session: &Session) -> Sums {
        hash_progress(*session, self)
    }
}

impl EntryHash<Session> for Retired {
    fn hash_entry(&self, _: &Session) -> Sums {
        let Retired {
            session,
            why,
            disowned,
            recovered,
            retired_index,
            nonce,
            wal,
            lock,
            evict_after,
            progress,
            lost,
            unexplained,
            added,
        } = self;
        let mut sums = hash_progress(*session, progress);
        let log = (nonce, wal, lost, unexplained);
        let record = (session, why, disowned, recovered, retired_index, log, lock, evict_after, added);
        sums.fencing.add(hash("retired", &record));
        sums
    }
}

impl EntryHash<Digest> for Policy {
    fn hash_entry(&self, _: &Digest) -> Sums {
        let Policy { digest, name, version, needs, put_index, fault_limit, component } = self;
        let about = (digest, name, version, needs, put_index, fault_limit);
        Sums::fencing(hash("policy", &(about, component.len())))
    }
}

impl EntryHash<u64> for Audit {
    fn hash_entry(&self, number: &u64) -> Sums {
        Sums::fencing(hash("audit", &(number, self)))
    }
}

/// Includes a placement count, so it belongs to the placement digest.
impl EntryHash<NodeId> for Reported {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        Sums { placement: hash("load", &(node, self)), ..Sums::default() }
    }
}

/// An object awaiting deletion.
impl EntryHash<ObjectKey> for () {
    fn hash_entry(&self, object: &ObjectKey) -> Sums {
        Sums::fencing(hash("unlinked", object))
    }
}

/// Dead bytes of an object.
impl EntryHash<ObjectKey> for u64 {
    fn hash_entry(&self, object: &ObjectKey) -> Sums {
        Sums::fencing(hash("dead", &(object, self)))
    }
}

impl EntryHash<StreamId> for Retention {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("retention", &(stream, self)))
    }
}

impl EntryHash<SubscriptionId> for Arc<Subscription> {
    fn hash_entry(&self, _: &SubscriptionId) -> Sums {
        let Subscription {
            id,
            name,
            interest,
            delivery,
            lease_ms,
            description,
            declared,
            origin,
            created_ms,
            generation,
            wake,
            retry,
            cursors,
        } = &**self;
        let configuration = (name, interest, delivery, lease_ms, description, declared, origin, created_ms);
        let table = cursors.table.sums().digests().fencing;
        let mut sum = hash("subscription", &(id, configuration, generation, wake, retry, table));
        if !is_default(&cursors.first_new) {
            sum.add(hash("first new stream", &(id, cursors.first_new)));
        }
        Sums::fencing(sum)
    }
}

impl EntryHash<SubscriptionId> for OriginalSettings {
    fn hash_entry(&self, subscription: &SubscriptionId) -> Sums {
        Sums::fencing(hash("original settings", &(subscription, self)))
    }
}

impl EntryHash<StreamId> for Cursor {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("cursor", &(stream, self)))
    }
}

impl EntryHash<u64> for SigningKey {
    fn hash_entry(&self, number: &u64) -> Sums {
        Sums::fencing(hash("signing key", &(number, self)))
    }
}

/// Hashes the fields that are not in a table.
pub(crate) fn hash_scalars(state: &State) -> Sums {
    let next = (state.next_stream, state.next_subscription, state.interests_index);
    let mut fencing = hash("next", &next);

    if state.version > V14 {
        fencing.add(hash("version", &state.version));
    }
    if let Some(id) = state.first_v15_stream {
        fencing.add(hash("first v15 stream", &id));
    }
    if let Some(salt) = state.salt {
        fencing.add(hash("salt", &salt));
    }
    if let Some(id) = state.first_lineage_since_restore {
        fencing.add(hash("first lineage since restore", &id));
    }
    if !is_default(&state.archive_floor) {
        fencing.add(hash("archive floor", &state.archive_floor));
    }
    if let Some(at_ms) = state.archive_snapshot_ms {
        fencing.add(hash("archive snapshot", &at_ms));
    }
    if !is_default(&state.auto_rebalance) {
        fencing.add(hash("auto rebalance", &state.auto_rebalance));
    }
    if !is_default(&state.erasure) {
        fencing.add(hash("erasure", &state.erasure));
    }
    if state.revocations > 0 {
        fencing.add(hash("revocations", &state.revocations));
    }

    fencing.add(state.deployment.hash());
    Sums { fencing, placement: hash("active", &state.active) }
}
