//! Moves the changes of a state into a base.
//!
//! A flush works on a copy of the state while the original goes on. Rebasing the original then drops the changes that
//! the copy had, and keeps the later ones.

use super::key::Tag;
use super::layer::{Layer, Tally};
use super::streams::StreamTable;
use super::{Base, Changes, Sink};
use crate::model::SubscriptionId;
use crate::state::State;
use crate::version::V18;
use std::io;
use std::sync::Arc;

/// Offline work flushes at this many entries in memory.
const MAX_PENDING: usize = if cfg!(test) { 3 } else { 50_000 };

/// A state that has been written to a base.
#[derive(Debug)]
pub struct Flushed {
    state: State,
    base: Arc<dyn Base>,
    streams: StreamTable,
}

/// Lists the tables that exist once in a state. Their order is part of the format.
macro_rules! layers {
    ($($tag:ident: $($field:ident).+,)*) => {
        impl State {
            pub(super) fn layer_tallies(&self) -> Vec<Tally> {
                vec![$(self.$($field).+.tally()),*]
            }

            pub(super) fn recount_layers(&self) -> Vec<Tally> {
                vec![$(self.$($field).+.recount()),*]
            }

            pub(super) fn empty_layers(&mut self) {
                $(self.$($field).+ = Layer::new();)*
            }

            /// Returns `None` unless there is one tally for each table.
            pub(super) fn open_layers(&mut self, base: &Arc<dyn Base>, tallies: &[Tally]) -> Option<()> {
                let mut tallies = tallies.iter().copied();
                $(self.$($field).+ = Layer::open(base, Tag::$tag.prefix(), tallies.next()?);)*
                tallies.next().is_none().then_some(())
            }

            fn pending_in_layers(&self) -> usize {
                0 $(+ self.$($field).+.pending())*
            }

            fn write_layers(&self, out: &mut Changes) {
                $(self.$($field).+.write(Tag::$tag.prefix(), out);)*
            }

            fn rebase_layers(&mut self, flushed: &State, base: &Arc<dyn Base>) {
                $(self.$($field).+.rebase(Some(&flushed.$($field).+), base, Tag::$tag.prefix());)*
            }
        }
    };
}

layers! {
    Names: derived.names.stored,
    Usage: derived.usage,
    References: derived.references,
    Dead: dead,
    Sparse: derived.sparse,
    Unlinked: unlinked,
    Unchecked: unchecked,
    Remnants: remnants,
    Retentions: retentions,
    DefaultTtls: default_ttls,
    EarlierCheckpoints: earlier_checkpoints,
    Forks: derived.forks,
    Expiring: derived.expiring,
    DueTrims: derived.trims.due,
    WatchedTrims: derived.trims.watched,
    Trimmed: derived.trimmed,
    Closings: closings,
    DueCloses: derived.due_closes,
    Metered: metered,
}

impl Flushed {
    /// Records that `base` is the result of the state's [changes](State::changes). Visits every open stream.
    pub fn new(state: State, base: Arc<dyn Base>) -> Flushed {
        let streams = state.streams.flushed(&base);
        Flushed { state, base, streams }
    }
}

impl State {
    /// The number of entries in memory that a flush would free.
    pub fn pending_rows(&self) -> usize {
        let cursors = self.subscriptions().map(|it| it.cursors.table.pending());
        let unread = self.derived.following.unread.values().map(Layer::pending);
        let discarded = self.discarded.map().values().map(|runs| runs.pending());
        self.streams.pending()
            + self.pending_in_layers()
            + cursors.chain(unread).chain(discarded).sum::<usize>()
    }

    /// What a flush must write. Below cluster version 18, the result cannot be opened as a state.
    pub fn changes(&self) -> Changes {
        let mut out = Changes { base: self.storage.base.clone(), ..Changes::default() };
        self.streams.write(&mut out);
        self.write_layers(&mut out);
        self.discarded.map().iter().for_each(|(id, runs)| runs.write(*id, &mut out));
        self.subscriptions().for_each(|it| it.cursors.table.write(Tag::Cursors.of(it.id.0), &mut out));
        for (id, unread) in &self.derived.following.unread {
            unread.write(Tag::Unread.of(id.0), &mut out);
        }
        out.cleared.extend(self.storage.cleared.iter().map(|prefix| prefix.bytes()));
        if self.version >= V18 {
            self.write_head(&mut out);
        }
        out
    }

    /// Switches to the base of a flush. The flushed state must be an earlier version of this one, on the same base.
    pub fn rebase(&mut self, Flushed { state: flushed, base, streams }: Flushed) {
        let address = |state: &State| state.storage.base.as_ref().map(|base| Arc::as_ptr(base).addr());
        assert_eq!(address(self), address(&flushed), "the flush is of another state");
        self.streams.rebase(&flushed.streams, streams, &base);
        self.rebase_layers(&flushed, &base);
        for id in Vec::from_iter(self.discarded.map().keys().copied()) {
            let earlier = flushed.streams.loaded_stream(id).map(|it| &it.runs).or(flushed.discarded.get(&id));
            self.discarded.modify(&id, |runs| runs.rebase(earlier, &base, id));
        }
        for id in Vec::from_iter(self.subscriptions.map().keys().copied()) {
            self.rebase_subscription(id, &flushed, &base);
        }
        for prefix in &flushed.storage.cleared {
            self.storage.cleared.remove(prefix);
        }
        self.storage.base = Some(base);
    }

    fn rebase_subscription(&mut self, id: SubscriptionId, flushed: &State, base: &Arc<dyn Base>) {
        let earlier = flushed.subscription(id).map(|it| &it.cursors.table);
        let current = self.subscription(id).map(|it| &it.cursors.table);
        if earlier.into_iter().chain(current).any(|cursors| !cursors.is_unused()) {
            let prefix = Tag::Cursors.of(id.0);
            self.subscriptions
                .modify(&id, |it| Arc::make_mut(it).cursors.table.rebase(earlier, base, prefix));
        }
        if let Some(unread) = self.derived.following.unread.get_mut(&id) {
            unread.rebase(flushed.derived.following.unread.get(&id), base, Tag::Unread.of(id.0));
        }
    }

    /// Writes the changes to a sink, and switches to the result. Blocks.
    pub fn flush(&mut self, sink: &dyn Sink) -> io::Result<()> {
        let base = sink.write(self.changes())?;
        self.rebase(Flushed::new(self.clone(), base));
        Ok(())
    }

    /// Sets the sink of [`State::spill`].
    pub fn spill_to(&mut self, sink: Arc<dyn Sink>) {
        self.storage.sink = Some(sink);
    }

    /// Flushes to the sink that the state was loaded into, if it has many changes. Only one of the clones of a state
    /// can do so. Blocks.
    pub fn spill(&mut self) -> io::Result<()> {
        match self.storage.sink.clone() {
            Some(sink) if self.pending_rows() >= MAX_PENDING => self.flush(&*sink),
            _ => Ok(()),
        }
    }
}
