//! The `Subscribe` commands.
//!
//! A subscription has at most one wake. Each wake is a new generation, delivered only by the session that
//! issued it. An unfinished wake is replaced by the next generation, never delivered twice. Workers of
//! earlier generations are fenced.
//!
//! A stream has unread data when its committed end, or a durable tail reported by the proposer, is past the
//! cursor. Tails only reduce latency: the owner or its recovery eventually commits every durable record.

use super::{Apply, CommandResult, Done};
use crate::canonical::{has_dot_segment, normalize_escapes};
use crate::command::{Answer, Rejection};
use crate::digest::digest_of;
use crate::glob;
use crate::model::*;
use crate::subscription::command::*;
use crate::subscription::model::*;
use crate::version::V18;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of paths that a subscription follows by name.
pub(crate) const MAX_PATHS: usize = 1_000;
/// Before cluster version 18, the maximum number of existing streams that a new subscription's pattern may match.
/// Following more at once would delay all other commands.
pub(crate) const MAX_FOLLOWED: usize = 100_000;
/// Maximum streams under a new pattern's literal prefix, for the same reason.
const MAX_SCANNED: usize = 1_000_000;
/// Maximum patterns that may match one stream, since each commit notifies all of them.
pub(crate) const MAX_OVERLAPPING_PATTERNS: usize = 250;
/// Approximate limit on the total size of all subscriptions, which every node holds in memory.
const MAX_BYTES: u64 = 64 << 20;
/// Maximum length of a text field in a subscription.
const MAX_TEXT: usize = 4 << 10;
/// Maximum pattern length. Matching time is proportional to the product of pattern and path length.
const MAX_PATTERN: usize = 512;
/// An unclaimed wake event is repeated after this many milliseconds, with exponential backoff.
const CLAIM_TIMEOUT_MS: u64 = 60_000;
/// Maximum doublings of the claim timeout.
const MAX_DOUBLINGS: u32 = 6;
/// Number of signing keys retained. Signatures made with older keys have long expired.
const MAX_KEYS: usize = 4;

impl From<SubscriptionError> for Rejection {
    fn from(why: SubscriptionError) -> Rejection {
        Rejection::Subscription(why)
    }
}

fn applied(answer: Subscribed) -> CommandResult {
    Ok(Done::Applied(Answer::Subscribed(answer)))
}

fn redundant(answer: Subscribed) -> CommandResult {
    Ok(Done::Redundant(Answer::Subscribed(answer)))
}

impl Apply<'_> {
    pub(super) fn subscribe(&mut self, command: &Subscribe) -> CommandResult {
        match command {
            Subscribe::Create(new) => self.create_subscription(new),
            Subscribe::Delete { subscription } => {
                self.subscribed(*subscription)?;
                self.state.remove_subscription(*subscription);
                applied(Subscribed::Done)
            }
            Subscribe::Link { subscription, paths, tails } => self.link(*subscription, paths, tails),
            Subscribe::Unlink { subscription, path } => self.unlink(*subscription, path),
            Subscribe::Wake { subscription, wake, tails, now_ms } => {
                self.wake(*subscription, *wake, tails, *now_ms)
            }
            Subscribe::Delivered { subscription, generation, now_ms } => {
                self.delivered(*subscription, *generation, *now_ms)
            }
            Subscribe::Failed { subscription, generation, again_ms } => {
                self.failed(*subscription, *generation, *again_ms)
            }
            Subscribe::Claim { subscription, worker, wake, tails, now_ms } => {
                self.claim(*subscription, worker, *wake, tails, *now_ms)
            }
            Subscribe::Ack(ack) => self.ack(ack),
            Subscribe::AddKey { key, known } => self.add_key(key, *known),
            Subscribe::Change { subscription, change } => self.change_settings(*subscription, change),
        }
    }

    fn subscribed(&self, id: SubscriptionId) -> Result<Arc<Subscription>, Rejection> {
        Ok(self.state.subscription(id).cloned().ok_or(SubscriptionError::Missing)?)
    }

    /// An identical configuration is redundant, even if streams were linked or settings changed since.
    fn create_subscription(&mut self, new: &NewSubscription) -> CommandResult {
        if let Some(there) = self.state.subscription_by_name(&new.interest.root, &new.name) {
            return match self.is_as_created(there, new) || self.is_as_changed(there, new) {
                true => redundant(Subscribed::Subscription(there.id)),
                false => Err(SubscriptionError::Taken.into()),
            };
        }

        check_size(new)?;
        self.check_relative(
            new.interest.paths.iter().chain(&new.interest.pattern).chain(&new.interest.never),
        )?;
        self.check_capacity()?;
        if new
            .interest
            .anchor()
            .is_some_and(|anchor| self.state.overlapping_patterns(&anchor) >= MAX_OVERLAPPING_PATTERNS)
        {
            let why = format!(
                "the patterns of {MAX_OVERLAPPING_PATTERNS} subscriptions begin as this one does: \
                 name a narrower one"
            );
            return Err(SubscriptionError::TooLarge(why).into());
        }

        let id = self.state.next_subscription;
        let declared = self.declared_digest(new);
        let cursors = match self.state.version >= V18 {
            true => self.implicit_cursors(&new.interest, &new.tails),
            false => self.cursors_at_end(&new.interest, &new.tails)?,
        };

        self.state.next_subscription = SubscriptionId(id.0 + 1);
        self.state.interests_index = self.index;
        self.state.add_subscription(Subscription {
            id,
            name: new.name.clone(),
            interest: Arc::new(new.interest.clone()),
            delivery: new.delivery.clone(),
            lease_ms: new.lease_ms,
            description: new.description.clone(),
            declared,
            origin: new.origin.clone(),
            created_ms: new.now_ms,
            generation: 0,
            wake: None,
            retry: None,
            cursors,
        });
        applied(Subscribed::Subscription(id))
    }

    fn declared_digest(&self, new: &NewSubscription) -> Digest {
        if self.state.normalizes_names() { canonical_digest(new) } else { exact_digest(new) }
    }

    /// Whether `new` repeats the create of a subscription.
    fn is_as_created(&self, existing: &Subscription, new: &NewSubscription) -> bool {
        [self.declared_digest(new), exact_digest(new)].contains(&existing.declared)
    }

    /// Whether `new` has the current settings of a changed subscription, and its original or current streams.
    fn is_as_changed(&self, existing: &Subscription, new: &NewSubscription) -> bool {
        let Some(original) = self.state.original_settings.get(&existing.id) else { return false };
        let has_current_settings = canonical_delivery(&new.delivery)
            == canonical_delivery(&existing.delivery)
            && new.lease_ms == existing.lease_ms
            && new.description == existing.description;
        if !has_current_settings {
            return false;
        }

        // Links change the interest, so the original one is known only through the digest.
        let OriginalSettings { delivery, lease_ms, description } = original.clone();
        let with_original_settings = NewSubscription { delivery, lease_ms, description, ..new.clone() };
        self.is_as_created(existing, &with_original_settings)
            || new.interest.canonical() == existing.interest.canonical()
    }

    /// A new URL ends the backoff, which was due to failures of the old one.
    fn change_settings(&mut self, id: SubscriptionId, change: &SubscriptionChange) -> CommandResult {
        let old = self.subscribed(id)?;
        check_change(&old, change)?;

        let delivery = change.url.clone().map_or_else(|| old.delivery.clone(), Delivery::Webhook);
        let lease_ms = change.lease_ms.unwrap_or(old.lease_ms);
        let description = match &change.description {
            Some(DescriptionChange::Set(text)) => Some(text.clone()),
            Some(DescriptionChange::Remove) => None,
            None => old.description.clone(),
        };
        let origin = change.origin.as_ref().unwrap_or(&old.origin).clone();

        let is_unchanged = delivery == old.delivery
            && lease_ms == old.lease_ms
            && description == old.description
            && origin == old.origin;
        if is_unchanged {
            return redundant(Subscribed::Subscription(id));
        }
        self.check_capacity()?;

        let original = OriginalSettings {
            delivery: old.delivery.clone(),
            lease_ms: old.lease_ms,
            description: old.description.clone(),
        };
        self.state.keep_original_settings(id, original);
        self.state.change_subscription(id, &[], |subscription| {
            if delivery != subscription.delivery {
                subscription.retry = None;
            }
            subscription.delivery = delivery;
            subscription.lease_ms = lease_ms;
            subscription.description = description;
            subscription.origin = origin;
        });
        applied(Subscribed::Subscription(id))
    }

    /// Rejects dot segments, which could lead out of the root.
    fn check_relative<'p>(&self, paths: impl IntoIterator<Item = &'p Arc<str>>) -> Result<(), Rejection> {
        if self.state.normalizes_names() && paths.into_iter().any(|path| has_dot_segment(path)) {
            let why = "paths and patterns cannot contain `.` or `..` segments";
            return Err(SubscriptionError::TooLarge(why.into()).into());
        }
        Ok(())
    }

    /// The last subscription admitted may exceed the limit, by no more than its own size limits allow.
    fn check_capacity(&self) -> Result<(), Rejection> {
        let full = self.state.subscription_bytes() >= MAX_BYTES;
        if full { Err(SubscriptionError::NoRoom.into()) } else { Ok(()) }
    }

    /// Like [`Apply::cursors_at_end`], but visits only the streams that have uncommitted data.
    fn implicit_cursors(&self, interest: &Interest, tails: &Tails) -> Cursors {
        let mut cursors = Cursors { first_new: self.state.next_stream, ..Cursors::default() };
        let linked: BTreeSet<StreamId> = self.state.linked(interest).map(|stream| stream.id).collect();
        for (id, tail) in tails {
            let Some(stream) = self.state.stream(*id) else { continue };
            let is_ahead = matches!(stream.ownership, Ownership::Opened(_)) && *tail > stream.end;
            if is_ahead && (linked.contains(id) || self.state.follows(interest, &stream.name)) {
                cursors.set(*id, *tail);
            }
        }
        cursors
    }

    /// Cursors at the current end of every followed stream, so that existing data triggers no wake.
    fn cursors_at_end(&self, interest: &Interest, tails: &Tails) -> Result<Cursors, Rejection> {
        let too_many = |limit, what| {
            SubscriptionError::TooLarge(format!("more than {limit} streams {what}: name a narrower pattern"))
        };
        if interest
            .anchor()
            .is_some_and(|anchor| self.state.streams_with_prefix(anchor).nth(MAX_SCANNED).is_some())
        {
            return Err(too_many(MAX_SCANNED, "begin as the pattern does").into());
        }
        let tails: BTreeMap<StreamId, Position> = tails.iter().copied().collect();
        let mut cursors = Cursors::default();
        for stream in self.state.followed(interest) {
            // Only an open stream has uncommitted data. A tail reported before it was released may have been
            // lost.
            let open = matches!(stream.ownership, Ownership::Opened(_));
            let tail = tails.get(&stream.id).filter(|_| open);
            cursors.set(stream.id, tail.map_or(stream.end, |tail| stream.end.max(*tail)));
            if cursors.len() > MAX_FOLLOWED {
                return Err(too_many(MAX_FOLLOWED, "match already").into());
            }
        }
        Ok(cursors)
    }

    fn link(&mut self, id: SubscriptionId, paths: &BTreeSet<Arc<str>>, tails: &Tails) -> CommandResult {
        let subscription = self.subscribed(id)?;
        let mut interest = (*subscription.interest).clone();
        let new: BTreeSet<Arc<str>> = paths.difference(&interest.paths).cloned().collect();
        if new.is_empty() {
            return redundant(Subscribed::Done);
        }
        interest.paths.extend(new.iter().cloned());
        check_paths(&interest.paths)?;
        self.check_capacity()?;
        self.check_relative(&new)?;
        let begins = Interest { paths: new, pattern: None, ..interest.clone() };
        let cursors = self.cursors_at_end(&begins, tails)?;
        // A stream that is already followed keeps its cursor.
        let added =
            self.state.followed(&begins).filter(|it| !self.state.follows(&subscription.interest, &it.name));
        let streams: Vec<StreamId> = added.map(|stream| stream.id).collect();
        self.state.interests_index = self.index;
        self.state.change_subscription(id, &streams, |subscription| {
            subscription.interest = Arc::new(interest);
            streams.iter().for_each(|stream| {
                if let Some(end) = cursors.get(*stream) {
                    subscription.cursors.set(*stream, end);
                }
            });
        });
        applied(Subscribed::Done)
    }

    fn unlink(&mut self, id: SubscriptionId, path: &Arc<str>) -> CommandResult {
        let subscription = self.subscribed(id)?;
        let mut interest = (*subscription.interest).clone();
        let name = interest.name(path);
        while let Some(link) = self.state.link_to(&interest, &name).cloned() {
            interest.paths.remove(&link);
        }
        if interest.paths.len() == subscription.interest.paths.len() {
            return redundant(Subscribed::Done);
        }
        let is_kept = |name| {
            self.state.matches_pattern(&interest, name) || self.state.link_to(&interest, name).is_some()
        };
        let stream = self.state.stream_by_name(&name).filter(|it| !is_kept(&it.name)).map(|it| it.id);
        self.state.change_subscription(id, stream.as_slice(), |subscription| {
            subscription.interest = Arc::new(interest);
            stream.iter().for_each(|stream| subscription.cursors.remove(*stream));
            if let Some(wake) = subscription.wake.as_mut().filter(|wake| wake.unlinked.len() < MAX_PATHS) {
                wake.unlinked.extend(stream);
            }
        });
        applied(Subscribed::Done)
    }

    fn wake(&mut self, id: SubscriptionId, wake: u128, tails: &Tails, now_ms: u64) -> CommandResult {
        let subscription = self.subscribed(id)?;
        let busy = subscription.wake.as_ref().is_some_and(|wake| !self.is_lost(wake, now_ms));
        if busy || subscription.retry.is_some_and(|retry| retry.at_ms > now_ms) {
            return redundant(Subscribed::Done);
        }
        let had_one = subscription.wake.is_some();
        match self.issue(&subscription, wake, tails, now_ms) {
            Some(woken) => applied(woken),
            None if had_one => applied(Subscribed::Idle),
            None => redundant(Subscribed::Idle),
        }
    }

    /// Whether the lease or claim timeout has expired, or the delivering session ended before delivery.
    fn is_lost(&self, wake: &Wake, now_ms: u64) -> bool {
        let stranded = !wake.delivered && self.state.session_of(wake.by.node) != Some(wake.by);
        stranded || wake.until_ms <= now_ms
    }

    /// Ends the current wake, and issues the next one if there is unread data.
    fn issue(&mut self, old: &Subscription, wake: u128, tails: &Tails, now_ms: u64) -> Option<Subscribed> {
        let cause = self.first_unread(old, tails);
        let generation = old.generation + u64::from(cause.is_some());
        let ignored = old.wake.as_ref().filter(|wake| wake.delivered && wake.holder.is_none());
        let unclaimed = ignored.map_or(0, |wake| wake.unclaimed.saturating_add(1));
        let timeout_ms = match old.delivery {
            Delivery::Webhook(_) => old.lease_ms,
            Delivery::WakeStream(_) => CLAIM_TIMEOUT_MS << unclaimed.min(MAX_DOUBLINGS),
        };
        let new = cause.map(|cause| Wake {
            id: wake,
            by: self.by,
            cause,
            delivered: false,
            holder: None,
            until_ms: now_ms.saturating_add(timeout_ms),
            unclaimed,
            unlinked: BTreeSet::new(),
            newer: self.state.next_stream,
        });
        if old.wake.is_some() || new.is_some() {
            self.state.change_subscription(old.id, &[], |subscription| {
                subscription.generation = generation;
                subscription.wake = new;
            });
        }
        cause.map(|_| Subscribed::Woken { generation, wake })
    }

    fn first_unread(&self, subscription: &Subscription, tails: &Tails) -> Option<StreamId> {
        let known = |(id, tail): &&(StreamId, Position)| {
            self.state.stream(*id).is_some_and(|stream| {
                !stream.deleted
                    && *tail > subscription.acked(stream)
                    && self.state.follows(&subscription.interest, &stream.name)
            })
        };
        let told = tails.iter().find(known).map(|(id, _)| *id);
        told.or_else(|| self.state.unread(subscription.id).next().map(|stream| stream.id))
    }

    /// Records delivery of the wake. Accepting it shows that the worker is alive, so its lease is extended.
    fn delivered(&mut self, id: SubscriptionId, generation: u64, now_ms: u64) -> CommandResult {
        let subscription = self.subscribed(id)?;
        let wake = current_wake(&subscription, generation)?;
        if wake.delivered {
            return redundant(Subscribed::Done);
        }
        let lease_ms = subscription.lease_ms;
        self.state.change_subscription(id, &[], |subscription| {
            subscription.retry = None;
            if let Some(wake) = &mut subscription.wake {
                wake.delivered = true;
                wake.until_ms = wake.until_ms.max(now_ms.saturating_add(lease_ms));
            }
        });
        applied(Subscribed::Done)
    }

    fn failed(&mut self, id: SubscriptionId, generation: u64, again_ms: u64) -> CommandResult {
        let subscription = self.subscribed(id)?;
        if current_wake(&subscription, generation)?.delivered {
            // A worker has claimed it in the meantime.
            return redundant(Subscribed::Done);
        }
        let failures = subscription.retry.map_or(0, |retry| retry.failures).saturating_add(1);
        self.state.change_subscription(id, &[], |subscription| {
            subscription.wake = None;
            subscription.retry = Some(Retry { failures, at_ms: again_ms });
        });
        applied(Subscribed::Done)
    }

    fn claim(
        &mut self,
        id: SubscriptionId,
        worker: &Arc<str>,
        wake: u128,
        tails: &Tails,
        now_ms: u64,
    ) -> CommandResult {
        let subscription = self.subscribed(id)?;
        if !matches!(subscription.delivery, Delivery::WakeStream(_)) {
            return Err(SubscriptionError::NotPullWake.into());
        }
        check_text("the worker's name", worker)?;

        let generation = subscription.generation;
        let held = subscription.wake.as_ref().filter(|wake| wake.until_ms > now_ms);
        if let Some(holder) = held.and_then(|wake| wake.holder.clone()) {
            return Err(SubscriptionError::Claimed { holder, generation }.into());
        }

        // An unclaimed wake is reused. The wake of a lost worker is replaced.
        let waits = subscription.wake.as_ref().filter(|wake| wake.holder.is_none());
        let woken = match waits.filter(|_| self.first_unread(&subscription, tails).is_some()) {
            Some(wake) => Some(Subscribed::Woken { generation, wake: wake.id }),
            None => self.issue(&subscription, wake, tails, now_ms),
        };
        let Some(woken) = woken else {
            return match subscription.wake.is_some() {
                true => applied(Subscribed::Idle),
                false => redundant(Subscribed::Idle),
            };
        };

        let until_ms = now_ms.saturating_add(subscription.lease_ms);
        self.state.change_subscription(id, &[], |subscription| {
            subscription.retry = None;
            if let Some(wake) = &mut subscription.wake {
                wake.holder = Some(worker.clone());
                wake.delivered = true;
                wake.until_ms = until_ms;
            }
        });
        applied(woken)
    }

    fn ack(&mut self, ack: &Ack) -> CommandResult {
        let subscription = self.subscribed(ack.subscription)?;
        let wake = current_wake(&subscription, ack.generation)?;
        let unclaimed = matches!(subscription.delivery, Delivery::WakeStream(_)) && wake.holder.is_none();
        if wake.id != ack.wake || unclaimed {
            return Err(SubscriptionError::Fenced { generation: subscription.generation }.into());
        }

        let mut forward = Vec::new();
        for (id, position) in &ack.acks {
            // A deleted stream may remain for its forks, but has no followers.
            let Some(stream) = self.state.stream(*id).filter(|it| !it.deleted) else { continue };
            match self.state.follows(&subscription.interest, &stream.name) {
                // Cursors never move backwards, so a superseded acknowledgement has no effect.
                true if *position > subscription.acked(stream) => forward.push((*id, *position)),
                false if !wake.unlinked.contains(id) => {
                    return Err(SubscriptionError::NotFollowed(*id).into());
                }
                _ => {}
            }
        }

        let streams: Vec<StreamId> = forward.iter().map(|(stream, _)| *stream).collect();
        let mut until_ms = ack.now_ms.saturating_add(subscription.lease_ms);
        if self.state.original_settings.get(&ack.subscription).is_some() {
            // The lease may have been shortened. The worker keeps the time that it was already granted.
            until_ms = until_ms.max(wake.until_ms);
        }
        self.state.change_subscription(ack.subscription, &streams, |subscription| {
            forward.iter().for_each(|(stream, position)| subscription.cursors.set(*stream, *position));
            subscription.retry = None;
            if let Some(wake) = &mut subscription.wake {
                wake.delivered = true;
                wake.until_ms = until_ms;
            }
        });
        if !ack.done {
            return applied(Subscribed::Done);
        }

        let subscription = self.subscribed(ack.subscription)?;
        let next = self.issue(&subscription, ack.next, &ack.tails, ack.now_ms);
        applied(next.unwrap_or(Subscribed::Idle))
    }

    fn add_key(&mut self, key: &SigningKey, known: u64) -> CommandResult {
        let last = self.state.signing_keys().next_back().map_or(0, |(number, _)| number);
        if last != known {
            return redundant(Subscribed::Done);
        }
        if key.sealed.len() > MAX_TEXT {
            return Err(SubscriptionError::TooLarge("the key is too long".into()).into());
        }
        self.state.signing_keys.insert(last + 1, key.clone());
        let kept = self.state.signing_keys.map().len();
        let old: Vec<u64> =
            self.state.signing_keys().map(|(number, _)| number).take(kept.saturating_sub(MAX_KEYS)).collect();
        old.iter().for_each(|number| drop(self.state.signing_keys.remove(number)));
        applied(Subscribed::Done)
    }
}

/// The outstanding wake, if it has this generation.
fn current_wake(subscription: &Subscription, generation: u64) -> Result<&Wake, SubscriptionError> {
    let wake = subscription.wake.as_ref().filter(|_| subscription.generation == generation);
    wake.ok_or(SubscriptionError::Fenced { generation: subscription.generation })
}

/// Identifies a configuration as it is spelled.
fn exact_digest(new: &NewSubscription) -> Digest {
    digest_of("declared", &(&new.interest, &new.delivery, new.lease_ms, &new.description))
}

/// Identifies a configuration, however its paths are spelled.
fn canonical_digest(new: &NewSubscription) -> Digest {
    let delivery = canonical_delivery(&new.delivery);
    digest_of("declared", &(new.interest.canonical(), delivery, new.lease_ms, &new.description))
}

fn canonical_delivery(delivery: &Delivery) -> Delivery {
    match delivery {
        Delivery::WakeStream(path) => Delivery::WakeStream(normalize_escapes(path).into()),
        webhook => webhook.clone(),
    }
}

fn check_change(subscription: &Subscription, change: &SubscriptionChange) -> Result<(), Rejection> {
    let needs_webhook = change.url.is_some() || change.origin.is_some();
    if needs_webhook && !matches!(subscription.delivery, Delivery::Webhook(_)) {
        return Err(SubscriptionError::NotWebhook.into());
    }

    if let Some(url) = &change.url {
        check_text("the URL", url)?;
    }
    if let Some(DescriptionChange::Set(text)) = &change.description {
        check_text("the description", text)?;
    }
    if let Some(Origin::Url(origin)) = &change.origin {
        check_text("the callback origin", origin)?;
    }
    Ok(())
}

fn check_size(new: &NewSubscription) -> Result<(), Rejection> {
    check_text("the id", &new.name)?;
    check_text("the description", new.description.as_deref().unwrap_or_default())?;
    check_paths(&new.interest.paths)?;
    let (Delivery::Webhook(target) | Delivery::WakeStream(target)) = &new.delivery;
    check_text("the URL or the wake stream", target)?;
    match &new.interest.pattern {
        Some(pattern) if pattern.len() > MAX_PATTERN || !glob::is_pattern(pattern) => Err(
            SubscriptionError::TooLarge(format!("the pattern is longer than {MAX_PATTERN} bytes or is none"))
                .into(),
        ),
        _ => Ok(()),
    }
}

fn check_paths(paths: &BTreeSet<Arc<str>>) -> Result<(), Rejection> {
    if paths.len() > MAX_PATHS {
        return Err(SubscriptionError::TooLarge(format!("more than {MAX_PATHS} streams are named")).into());
    }
    paths.iter().try_for_each(|path| check_text("a path", path))
}

fn check_text(what: &str, text: &str) -> Result<(), Rejection> {
    match text.len() > MAX_TEXT {
        true => Err(SubscriptionError::TooLarge(format!("{what} is longer than {MAX_TEXT} bytes")).into()),
        false => Ok(()),
    }
}
