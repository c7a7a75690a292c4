//! Incremental indexes of which subscriptions follow which streams, and which have unread data.
//!
//! Followers are found by pattern anchor (`glob.rs`), so a commit to an unfollowed stream costs nothing
//! extra. The rules are in `apply/subscriptions.rs`.

use crate::canonical::{canonical_name, canonical_prefix};
use crate::model::*;
use crate::state::{State, remove_from_set};
use crate::storage::Order;
use crate::storage::key::Tag;
use crate::storage::layer::Index;
use crate::subscription::model::*;
use crate::version::V18;
use imbl::{OrdMap, OrdSet};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Indexes derived from streams and subscriptions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Following {
    /// By canonical root and client's id.
    names: OrdMap<(Arc<str>, Arc<str>), OrdSet<SubscriptionId>>,
    /// By pattern anchor: the literal prefix of a subscription's pattern, up to a slash.
    patterns: Anchors,
    /// By the name of a linked stream.
    named: Anchors,
    /// For each subscription, the streams with committed content that it has not acknowledged.
    pub(crate) unread: OrdMap<SubscriptionId, Index<StreamId>>,
    /// When each subscription next needs processing, in Unix milliseconds.
    due: OrdSet<(u64, SubscriptionId)>,
    /// Undelivered wakes, by the delivering session.
    carried: OrdSet<(Session, SubscriptionId)>,
    /// Approximate size of all subscriptions in bytes, without their cursors.
    bytes: u64,
    /// Total number of cursors.
    cursors: u64,
}

/// The entries of one subscription in `patterns` and `named`.
struct IndexKeys {
    anchor: Option<Arc<str>>,
    names: Vec<Arc<str>>,
}

type Anchors = OrdMap<Arc<str>, OrdSet<SubscriptionId>>;

/// Approximate size of a subscription in bytes, without its cursors.
fn bytes_of(subscription: &Subscription) -> u64 {
    let interest = &subscription.interest;
    let (Delivery::Webhook(target) | Delivery::WakeStream(target)) = &subscription.delivery;
    let one = [&interest.root, &subscription.name, target].into_iter();
    let one = one.chain(&interest.pattern).chain(&subscription.description).map(|text| text.len());
    // Each path is stored twice: alone, and with the root as a full name.
    let paths = interest.paths.iter().map(|path| interest.root.len() + 2 * path.len() + PER_PATH);
    (PER_SUBSCRIPTION + one.sum::<usize>() + paths.sum::<usize>()) as u64
}

/// Size of the strings in a subscription's original settings.
fn bytes_of_original(original: &OriginalSettings) -> u64 {
    let (Delivery::Webhook(target) | Delivery::WakeStream(target)) = &original.delivery;
    let description = original.description.as_deref().unwrap_or_default();
    (target.len() + description.len()) as u64
}

/// Memory overhead of a subscription, excluding its strings.
const PER_SUBSCRIPTION: usize = 1 << 10;
/// Memory overhead of a path, excluding its text.
const PER_PATH: usize = 256;
/// Memory used by a cursor.
const PER_CURSOR: u64 = 32;

impl State {
    /// A subscription.
    pub fn subscription(&self, id: SubscriptionId) -> Option<&Arc<Subscription>> {
        self.subscriptions.get(&id)
    }

    /// Looks up a subscription by root and client-assigned id.
    pub fn subscription_by_name(&self, root: &str, name: &str) -> Option<&Arc<Subscription>> {
        let ids = self.derived.following.names.get(&subscription_key(root, name))?;
        let equivalent = || ids.iter().filter_map(|id| self.subscription(*id));
        let exact = equivalent().find(|it| &*it.interest.root == root);
        exact.or_else(|| equivalent().next().filter(|_| self.normalizes_names()))
    }

    /// The number of subscriptions.
    pub fn subscription_count(&self) -> usize {
        self.subscriptions.map().len()
    }

    /// Approximate size of all subscriptions in bytes. From cluster version 18, a cursor counts as part of its stream.
    pub(crate) fn subscription_bytes(&self) -> u64 {
        let Following { bytes, cursors, .. } = self.derived.following;
        if self.version >= V18 { bytes } else { bytes + cursors * PER_CURSOR }
    }

    /// All subscriptions, by id.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Arc<Subscription>> {
        self.subscriptions.map().values()
    }

    /// The log index at which a subscription was last created or linked to a stream.
    pub fn interests_index(&self) -> u64 {
        self.interests_index
    }

    /// The webhook signing keys, by number. The last one is the current key.
    pub fn signing_keys(&self) -> impl DoubleEndedIterator<Item = (u64, &SigningKey)> {
        self.signing_keys.map().iter().map(|(number, key)| (*number, key))
    }

    /// The subscriptions that follow the stream of this name.
    pub fn followers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Subscription>> + 'a {
        let ids = self.possible_followers(name).into_iter();
        ids.filter_map(|id| self.subscription(id)).filter(|it| self.follows(&it.interest, name))
    }

    /// The subscriptions that may follow the stream of this name.
    pub(crate) fn possible_followers(&self, name: &str) -> Vec<SubscriptionId> {
        let following = &self.derived.following;
        let key = self.name_key(name);
        let ids = following.possible_followers(&key).chain(following.named.get(&*key)).flat_map(OrdSet::iter);
        let mut ids: Vec<SubscriptionId> = ids.copied().collect();
        if key != name {
            // A stored name with `..` also matches patterns that its canonical form is not below.
            let anchors = name.match_indices('/').map(|(at, _)| self.anchor_key(&name[..at]));
            ids.extend(anchors.filter_map(|anchor| following.patterns.get(&anchor)).flatten());
        }
        // A subscription may match a stream both by name and by pattern.
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// The largest number of patterns that may match a single stream at or below `anchor`.
    pub(crate) fn overlapping_patterns(&self, anchor: &str) -> usize {
        let anchor = &*self.anchor_key(anchor);
        let following = &self.derived.following;
        let begin = format!("{anchor}/");
        let below = following.patterns.range::<_, Arc<str>>(Arc::from(&*begin)..).map(|(place, _)| &**place);
        let places = below.take_while(|place| place.starts_with(&*begin)).chain([anchor]);
        places.map(|place| following.possible_followers(place).map(OrdSet::len).sum()).max().unwrap_or(0)
    }

    /// The streams that an interest currently follows: linked streams first, then pattern matches by name.
    pub fn followed<'a>(&'a self, interest: &'a Interest) -> impl Iterator<Item = &'a Arc<Stream>> + 'a {
        self.first_followed(interest, usize::MAX)
    }

    /// The streams that a pattern with this anchor may match.
    pub(crate) fn streams_with_prefix(&self, anchor: String) -> impl Iterator<Item = &Arc<Stream>> {
        self.ids_with_prefix(anchor).filter_map(|id| self.stream(id))
    }

    fn ids_with_prefix(&self, anchor: String) -> impl Iterator<Item = StreamId> {
        // Unlike a prefix, an anchor ends with a whole segment, which matters for `.`, `..` and a stray `%`.
        let key = self.anchor_key(&anchor);
        let differs = self.normalizes_names() && *key != canonical_prefix(&anchor);
        let whole = differs.then(|| self.resolve_prefix(key, None, Order::Ascending));
        let mut seen = BTreeSet::new();
        let ids =
            self.resolve_prefix(anchor.into(), None, Order::Ascending).chain(whole.into_iter().flatten());
        ids.filter(move |id| !differs || seen.insert(*id))
    }

    /// Whether any subscription links a spelling of this name.
    pub(crate) fn has_links(&self, name: &str) -> bool {
        self.derived.following.named.contains_key(&*self.name_key(name))
    }

    fn anchor_key(&self, anchor: &str) -> Arc<str> {
        self.name_key(anchor).trim_end_matches('/').into()
    }

    fn index_keys(&self, interest: &Interest) -> IndexKeys {
        IndexKeys {
            anchor: interest.anchor().map(|anchor| self.anchor_key(&anchor)),
            names: interest.paths.iter().map(|path| self.name_key(&interest.name(path)).into()).collect(),
        }
    }

    /// Applies the name rules of a new cluster version to the existing subscriptions.
    pub(crate) fn reindex_subscriptions(&mut self, before: &State) {
        for subscription in before.subscriptions() {
            let id = subscription.id;
            let interest = &*subscription.interest;
            let keys = self.index_keys(interest);
            self.derived.following.drop_anchors(id, before.index_keys(interest));
            self.derived.following.add_anchors(id, keys);
            if self.derived.names.has_aliases() || interest.canonical() != *interest {
                let after = self.clone();
                self.update_followed(before, id, before.followed(interest).chain(after.followed(interest)));
            }
        }
    }

    /// Streams with committed content that the subscription has not acknowledged.
    pub fn unread(&self, id: SubscriptionId) -> impl Iterator<Item = &Arc<Stream>> {
        self.unread_from(id, StreamId(0)).filter_map(|id| self.stream(id))
    }

    /// The ids of the unread streams, from `first` on.
    pub fn unread_from(&self, id: SubscriptionId, first: StreamId) -> impl Iterator<Item = StreamId> {
        let unread = self.derived.following.unread.get(&id).into_iter();
        unread.flat_map(move |unread| unread.range(first..)).map(|(id, _)| id)
    }

    /// The highest id of an unread stream.
    pub fn last_unread(&self, id: SubscriptionId) -> Option<StreamId> {
        self.derived.following.unread.get(&id)?.range_back(..).next().map(|(id, _)| id)
    }

    /// The followed streams among the linked ones and the first `scanned` that a pattern may match.
    pub fn first_followed<'a>(
        &'a self,
        interest: &'a Interest,
        scanned: usize,
    ) -> impl Iterator<Item = &'a Arc<Stream>> {
        let by_name = self.linked(interest).filter(|it| !self.matches_pattern(interest, &it.name));
        let anchor = interest.anchor().into_iter();
        let by_pattern =
            anchor.flat_map(|anchor| self.streams_with_prefix(anchor)).take(scanned).filter(|it| {
                self.matches_pattern(interest, &it.name) && !self.is_wake_stream(interest, &it.name)
            });
        by_name.chain(by_pattern).filter(|it| !it.deleted)
    }

    /// Subscriptions that need processing at `now_ms`: idle with unread data, or with an expired lease.
    pub fn due_subscriptions(&self, now_ms: u64) -> impl Iterator<Item = &Arc<Subscription>> {
        let due = self.derived.following.due.range(..=(now_ms, SubscriptionId(u64::MAX)));
        due.filter_map(|(_, id)| self.subscription(*id))
    }

    /// Wakes that this session must deliver.
    pub fn carried(&self, by: Session) -> impl Iterator<Item = &Arc<Subscription>> {
        let all = (by, SubscriptionId(0))..=(by, SubscriptionId(u64::MAX));
        self.derived.following.carried.range(all).filter_map(|(_, id)| self.subscription(*id))
    }

    /// Wakes whose session ended before it delivered them.
    pub fn stranded(&self) -> impl Iterator<Item = &Arc<Subscription>> {
        let lost = |(by, _): &&(Session, SubscriptionId)| self.session_of(by.node) != Some(*by);
        self.derived.following.carried.iter().filter(lost).filter_map(|(_, id)| self.subscription(*id))
    }

    /// Adds a subscription from a snapshot.
    pub(crate) fn restore_subscription(&mut self, old: Subscription) {
        // First, because `follows` needs its links in the index.
        self.add_subscription(old.clone());
        // Unlike `followed`, this keeps no stream in the cache.
        let candidates = old.interest.anchor().into_iter().flat_map(|anchor| self.ids_with_prefix(anchor));
        let ids = self.linked(&old.interest).map(|stream| stream.id).chain(candidates);
        let unread = ids.filter_map(|id| self.peek_stream(id)).filter(|stream| self.is_unread(&old, stream));
        for id in Vec::from_iter(unread.map(|stream| stream.id)) {
            self.mark(&old, id, true);
        }
    }

    fn is_unread(&self, subscription: &Subscription, stream: &Stream) -> bool {
        !stream.deleted
            && self.follows(&subscription.interest, &stream.name)
            && stream.end > subscription.acked(stream)
    }

    /// Adds a subscription that has no unread data.
    pub(crate) fn add_subscription(&mut self, new: Subscription) {
        self.add_subscription_with(new, Index::new());
    }

    pub(crate) fn add_subscription_with(&mut self, new: Subscription, unread: Index<StreamId>) {
        self.derived.following.unread.insert(new.id, unread);
        let keys = self.index_keys(&new.interest);
        let id = new.id;
        let following = &mut self.derived.following;
        following.names.entry(subscription_key(&new.interest.root, &new.name)).or_default().insert(id);
        following.add_anchors(id, keys);
        following.bytes += bytes_of(&new);
        following.cursors += new.cursors.len() as u64;
        self.index_schedule(&new);
        self.subscriptions.insert(id, Arc::new(new));
    }

    /// Changes a subscription. `touched` lists the streams that it starts or stops following, or whose
    /// cursors move.
    pub(crate) fn change_subscription(
        &mut self,
        id: SubscriptionId,
        touched: &[StreamId],
        change: impl FnOnce(&mut Subscription),
    ) {
        let Some(old) = self.subscriptions.get(&id).cloned() else { return };
        self.unindex_schedule(&old);
        self.subscriptions.modify(&id, |subscription| change(Arc::make_mut(subscription)));
        let Some(new) = self.subscriptions.get(&id).cloned() else { return };
        self.derived.following.cursors += new.cursors.len() as u64;
        self.derived.following.cursors -= old.cursors.len() as u64;
        let has_new_interest = !Arc::ptr_eq(&old.interest, &new.interest);
        if has_new_interest {
            let old_keys = self.index_keys(&old.interest);
            let keys = self.index_keys(&new.interest);
            self.derived.following.drop_anchors(id, old_keys);
            self.derived.following.add_anchors(id, keys);
        }
        if has_new_interest || old.delivery != new.delivery || old.description != new.description {
            self.derived.following.bytes += bytes_of(&new);
            self.derived.following.bytes -= bytes_of(&old);
        }
        for stream in touched {
            let news = self.peek_stream(*stream).is_some_and(|stream| self.is_unread(&new, &stream));
            self.derived.following.mark(id, *stream, news);
        }
        self.index_schedule(&new);
    }

    /// Records the settings that a subscription was created with, unless an earlier change has.
    pub(crate) fn keep_original_settings(&mut self, id: SubscriptionId, original: OriginalSettings) {
        if self.original_settings.get(&id).is_none() {
            self.derived.following.bytes += bytes_of_original(&original);
            self.original_settings.insert(id, original);
        }
    }

    /// Removes a subscription.
    pub(crate) fn remove_subscription(&mut self, id: SubscriptionId) {
        let Some(old) = self.subscriptions.get(&id).cloned() else { return };
        self.unindex_schedule(&old);
        let keys = self.index_keys(&old.interest);
        let following = &mut self.derived.following;
        following.drop_anchors(id, keys);
        following.bytes -= bytes_of(&old);
        following.cursors -= old.cursors.len() as u64;
        remove_from_set(&mut following.names, subscription_key(&old.interest.root, &old.name), id);
        following.unread.remove(&id);
        self.storage.cleared.extend([Tag::Cursors.of(id.0), Tag::Unread.of(id.0)]);
        self.subscriptions.remove(&id);
        if let Some(original) = self.original_settings.remove(&id) {
            self.derived.following.bytes -= bytes_of_original(&original);
        }
    }

    /// Gives the followers that are newer than a stream a cursor at its end, which is about to move.
    pub(crate) fn fix_cursors(&mut self, id: StreamId) {
        let is_needed = self.version >= V18 && !self.subscriptions.map().is_empty();
        let Some(stream) = is_needed.then(|| self.stream(id).cloned()).flatten() else { return };
        for follower in self.possible_followers(&stream.name) {
            let lacks_cursor = |it: &Arc<Subscription>| {
                it.cursors.is_implicit(id) && self.follows(&it.interest, &stream.name)
            };
            if self.subscription(follower).is_some_and(lacks_cursor) {
                self.subscriptions.modify(&follower, |it| Arc::make_mut(it).cursors.set(id, stream.end));
                self.derived.following.cursors += 1;
            }
        }
    }

    /// Updates followers after a stream's start or committed end has moved, or the stream was deleted.
    pub(crate) fn notify_followers_of(&mut self, id: StreamId) {
        if !self.subscriptions.map().is_empty()
            && let Some(stream) = self.stream(id).cloned()
        {
            self.notify_followers(&stream, stream.deleted);
        }
    }

    /// Updates the followers of a stream whose start or end has moved, or that is `gone`.
    pub(crate) fn notify_followers(&mut self, stream: &Stream, gone: bool) {
        for id in self.possible_followers(&stream.name) {
            // In the common case, the stream is already marked unread and stays so.
            let knows = self.derived.following.has_unread(id, stream.id);
            if knows && !gone && stream.end > stream.start {
                continue;
            }
            let follower =
                self.subscription(id).filter(|it| self.follows(&it.interest, &stream.name)).cloned();
            let Some(follower) = follower else { continue };
            if gone && follower.cursors.get(stream.id).is_some() {
                self.subscriptions.modify(&follower.id, |it| Arc::make_mut(it).cursors.remove(stream.id));
                self.derived.following.cursors -= 1;
            }
            let news = !gone && stream.end > follower.acked(stream);
            self.mark(&follower, stream.id, news);
        }
    }

    /// Records whether a subscription has unread data in a stream. One commit may notify many subscriptions,
    /// so the due time is reindexed only when it changes: with the first and the last unread stream.
    fn mark(&mut self, subscription: &Subscription, stream: StreamId, news: bool) {
        let before = self.due_ms(subscription);
        self.derived.following.mark(subscription.id, stream, news);
        let now = self.due_ms(subscription);
        if before != now {
            let due = &mut self.derived.following.due;
            if let Some(at) = before {
                due.remove(&(at, subscription.id));
            }
            if let Some(at) = now {
                due.insert((at, subscription.id));
            }
        }
    }

    /// Reverts `index_schedule`.
    fn unindex_schedule(&mut self, subscription: &Subscription) {
        let due = self.due_ms(subscription);
        let following = &mut self.derived.following;
        if let Some(at) = due {
            following.due.remove(&(at, subscription.id));
        }
        if let Some(by) = carrier(subscription) {
            following.carried.remove(&(by, subscription.id));
        }
    }

    fn index_schedule(&mut self, subscription: &Subscription) {
        let due = self.due_ms(subscription);
        let following = &mut self.derived.following;
        if let Some(at) = due {
            following.due.insert((at, subscription.id));
        }
        if let Some(by) = carrier(subscription) {
            following.carried.insert((by, subscription.id));
        }
    }

    fn due_ms(&self, subscription: &Subscription) -> Option<u64> {
        match &subscription.wake {
            Some(wake) => Some(wake.until_ms),
            None => {
                let unread =
                    self.derived.following.unread.get(&subscription.id).is_some_and(|it| !it.is_empty());
                unread.then(|| subscription.retry.map_or(0, |retry| retry.at_ms))
            }
        }
    }
}

impl Following {
    fn add_anchors(&mut self, id: SubscriptionId, keys: IndexKeys) {
        if let Some(anchor) = keys.anchor {
            self.patterns.entry(anchor).or_default().insert(id);
        }
        for name in keys.names {
            self.named.entry(name).or_default().insert(id);
        }
    }

    fn drop_anchors(&mut self, id: SubscriptionId, keys: IndexKeys) {
        if let Some(anchor) = keys.anchor {
            remove_from_set(&mut self.patterns, anchor, id);
        }
        for name in keys.names {
            remove_from_set(&mut self.named, name, id);
        }
    }

    /// The subscriptions whose pattern anchor is a prefix of this name, grouped by anchor.
    fn possible_followers<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = &'a OrdSet<SubscriptionId>> + 'a {
        let slashes = name.match_indices('/').map(|(at, _)| at);
        let ends = slashes.chain([name.len()]).filter(|_| !self.patterns.is_empty());
        ends.filter_map(|end| self.patterns.get(&name[..end]))
    }

    fn has_unread(&self, id: SubscriptionId, stream: StreamId) -> bool {
        self.unread.get(&id).is_some_and(|unread| unread.contains(&stream))
    }

    fn mark(&mut self, id: SubscriptionId, stream: StreamId, news: bool) {
        if news != self.has_unread(id, stream)
            && let Some(unread) = self.unread.get_mut(&id)
        {
            unread.update(stream, !news, news);
        }
    }
}

/// The session that must deliver the subscription's wake.
fn carrier(subscription: &Subscription) -> Option<Session> {
    let wake = subscription.wake.as_ref().filter(|wake| !wake.delivered)?;
    Some(wake.by)
}

fn subscription_key(root: &str, name: &str) -> (Arc<str>, Arc<str>) {
    (canonical_name(root).into(), name.into())
}
