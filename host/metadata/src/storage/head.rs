//! The row that holds what a state keeps in memory, and opening a state from it.

use super::key::Tag;
use super::layer::{Layer, Tally};
use super::streams::StreamTable;
use super::{Base, Changes, Damage};
use crate::codec;
use crate::contents::RunTotals;
use crate::digest::{Digests, Sum, Table};
use crate::extension::{extension, is_default};
use crate::model::{Digest, Run, StreamId};
use crate::records::Policy;
use crate::runs::{OldRuns, Runs};
use crate::snapshot::{self, DecodeError};
use crate::state::{State, Totals};
use crate::subscription::model::{Cursors, Subscription};
use crate::version::{self, V18, V20, V23};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The keys below [`Tag::Head`]. The version is apart, because it says how to decode the rest.
const VERSION: u64 = 0;
const HEAD: u64 = 1;
const COMPONENTS: u64 = 2;

/// The number of tables below cluster version 20. The later ones are empty until then, and a head omits them.
const V18_LAYERS: usize = 16;
/// Likewise, below version 23.
const V20_LAYERS: usize = 18;

#[derive(Serialize, Deserialize)]
struct Head {
    index: u64,
    digests: Digests,
    /// The small tables and the scalars, as in a snapshot of an earlier version.
    image: Bytes,
    layers: Vec<Tally>,
    streams: Tally,
    runs: RunTotals,
    /// The streams that are unplaced, placed, open and released.
    ownership: [u64; 4],
    long_name_bytes: u64,
    aliases: Vec<(Arc<str>, StreamId)>,
    /// The streams that are in an index in memory.
    indexed: BTreeSet<StreamId>,
    discarded: Vec<(StreamId, Option<OldRuns>, Vec<Run>)>,
    /// Without their components, which are large and rarely change.
    policies: Vec<Policy>,
    subscriptions: Vec<StoredSubscription>,
    #[serde(default, skip_serializing_if = "is_default")]
    added: HeadExtension,
}

extension! {
    /// Fields added after version 19.
    struct HeadExtension {
        1 => referenced: Sum,
    }
}

#[derive(Serialize, Deserialize)]
struct StoredSubscription {
    /// Without its cursors.
    subscription: Subscription,
    first_new: StreamId,
    cursors: Tally,
    unread: Tally,
}

fn head_key(number: u64) -> Vec<u8> {
    Tag::Head.prefix().key(&number)
}

fn component_key(digest: Digest) -> Vec<u8> {
    [Tag::Components.prefix().bytes(), digest.0.to_vec()].concat()
}

impl State {
    pub(super) fn write_head(&self, out: &mut Changes) {
        out.rows.insert(head_key(VERSION), Some(self.version.to_le_bytes().to_vec()));
        out.rows.insert(head_key(HEAD), Some(codec::encode(&self.head())));

        let stored =
            self.storage.base.as_ref().and_then(|base| base.get(&head_key(COMPONENTS))).unwrap_or_default();
        let stored: BTreeSet<Digest> = stored.as_chunks().0.iter().copied().map(Digest).collect();
        for policy in self.policies().filter(|policy| !stored.contains(&policy.digest)) {
            out.rows.insert(component_key(policy.digest), Some(policy.component.to_vec()));
        }
        for removed in stored.into_iter().filter(|digest| self.policy(*digest).is_none()) {
            out.rows.insert(component_key(removed), None);
        }
        out.rows
            .insert(head_key(COMPONENTS), Some(self.policies().flat_map(|policy| policy.digest.0).collect()));
    }

    fn head(&self) -> Head {
        let mut small = self.clone();
        small.empty_layers();
        small.streams = StreamTable::default();
        small.policies = Table::new();
        small.subscriptions = Table::new();

        let derived = &self.derived;
        let owned = derived.placed.values().chain(derived.open.values()).flatten();
        let indexed = owned
            .chain(&derived.refused)
            .chain(&derived.damaged)
            .chain(derived.leaving.iter().map(|it| &it.1));
        let Totals { unplaced, placed, opened, released } = derived.totals;

        let stored = |subscription: &Arc<Subscription>| StoredSubscription {
            subscription: Subscription { cursors: Cursors::default(), ..Subscription::clone(subscription) },
            first_new: subscription.cursors.first_new,
            cursors: subscription.cursors.table.tally(),
            unread: derived.following.unread.get(&subscription.id).map(Layer::tally).unwrap_or_default(),
        };
        let mut layers = self.layer_tallies();
        if self.version < V20 {
            layers.truncate(V18_LAYERS);
        } else if self.version < V23 {
            layers.truncate(V20_LAYERS);
        }

        Head {
            index: self.index,
            digests: self.digests(),
            image: snapshot::image::encode(&small, Vec::new()).into(),
            layers,
            streams: self.streams.tally(),
            runs: derived.runs,
            ownership: [unplaced, placed, opened, released],
            long_name_bytes: derived.names.long_name_bytes,
            aliases: derived.names.aliases.iter().cloned().collect(),
            indexed: indexed.copied().collect(),
            discarded: self
                .discarded
                .map()
                .iter()
                .map(|(id, it)| (*id, it.old(), it.recent().to_vec()))
                .collect(),
            policies: self.policies().map(|it| Policy { component: Bytes::new(), ..it.clone() }).collect(),
            subscriptions: self.subscriptions().map(stored).collect(),
            added: HeadExtension { referenced: derived.referenced },
        }
    }

    /// Opens the state that was flushed to a base. It reads only the streams that are in use.
    pub fn open(base: Arc<dyn Base>) -> Result<State, DecodeError> {
        catch_failure(|| {
            let version = base.get(&head_key(VERSION)).and_then(|bytes| bytes.try_into().ok());
            let found = version.map(u32::from_le_bytes).ok_or_else(|| missing("the version"))?;
            if found < V18 || !version::is_supported(found) {
                return Err(DecodeError::Version { found });
            }
            let head = base.get(&head_key(HEAD)).ok_or_else(|| missing("the head"))?;
            let head = codec::decode(&head).map_err(|error| snapshot::decode_error(found, error))?;
            State::from_head(base, found, head)
        })
    }

    fn from_head(base: Arc<dyn Base>, version: u32, head: Head) -> Result<State, DecodeError> {
        let mut state = snapshot::image::decode_small(version, head.index, &head.image)?;
        let mut layers = head.layers;
        if matches!(layers.len(), V18_LAYERS | V20_LAYERS) {
            layers.resize(state.layer_tallies().len(), Tally::default());
        }
        state.open_layers(&base, &layers).ok_or_else(|| missing("a table"))?;

        state.streams = StreamTable::open(&base, head.streams);
        for id in head.indexed {
            let stream = state.streams.load(id).ok_or_else(|| missing("a stream"))?;
            state.derived.index_ownership(&stream);
            state.index_retention(id);
        }

        let [unplaced, placed, opened, released] = head.ownership;
        state.derived.totals = Totals { unplaced, placed, opened, released };
        state.derived.runs = head.runs;
        state.derived.referenced = head.added.referenced;
        state.derived.names.long_name_bytes = head.long_name_bytes;
        state.derived.names.aliases = head.aliases.into_iter().collect();

        for (id, old, recent) in head.discarded {
            state.discarded.insert(id, Runs::open(&base, id, old, recent));
        }
        for policy in head.policies {
            let component = base.get(&component_key(policy.digest)).ok_or_else(|| missing("a policy"))?;
            state.policies.insert(policy.digest, Policy { component: component.into(), ..policy });
        }
        for StoredSubscription { subscription, first_new, cursors, unread } in head.subscriptions {
            let id = subscription.id.0;
            let cursors = Cursors { table: Layer::open(&base, Tag::Cursors.of(id), cursors), first_new };
            let unread = Layer::open(&base, Tag::Unread.of(id), unread);
            state.add_subscription_with(Subscription { cursors, ..subscription }, unread);
        }

        state.storage.base = Some(base);
        if state.digests() == head.digests { Ok(state) } else { Err(DecodeError::Digests) }
    }
}

fn missing(what: &str) -> DecodeError {
    DecodeError::Malformed(format!("{what} is missing"))
}

/// Turns a [`Base::fail`] that unwinds into an error.
pub(crate) fn catch_failure<T, E: From<DecodeError>>(read: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|payload| match payload.downcast::<Damage>() {
        Ok(damage) => Err(DecodeError::Malformed(damage.0).into()),
        Err(_) => {
            panic!("reading the metadata panicked; this is a bug: keep the data directory and report it")
        }
    })
}
