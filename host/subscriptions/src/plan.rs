//! Plans a node's subscription work from the view, local stream ends and the time. Pure.
//!
//! - Deliver the wakes that this session issued.
//! - Wake an idle subscription as soon as a local stream has new data, committed or not.
//! - On the leader, handle the rest: data known only to the metadata, lost workers, and wakes of ended
//!   sessions.

use headwater_node_metadata::{Position, Session, StreamId, Subscription, SubscriptionId, Tails, View};
use headwater_node_stream::DurableEnd;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum durable ends in a wake command. One would suffice; more save a later lookup.
pub(super) const MAX_WAKE_TAILS: usize = 64;
/// Maximum wakes that the leader issues per round.
const MAX_LEADER_WAKES: usize = 256;

/// A planned action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Deliver the wake of this generation.
    Deliver(SubscriptionId, u64),
    /// Issue a wake with these ends.
    Wake(SubscriptionId, Tails),
}

/// State kept between planning rounds. It can start empty, because anything missed eventually appears in the
/// metadata.
pub(crate) struct Planner {
    me: Session,
    /// The ends seen in the previous round.
    seen: BTreeMap<StreamId, Position>,
    /// Busy, delayed or new subscriptions that may have local data, with the candidate streams. A set larger
    /// than [`MAX_WAKE_TAILS`] means any stream.
    waiting: BTreeMap<SubscriptionId, BTreeSet<StreamId>>,
    interests: u64,
}

impl Planner {
    /// Creates the planner for a session.
    pub(crate) fn new(me: Session) -> Planner {
        Planner { me, seen: BTreeMap::new(), waiting: BTreeMap::new(), interests: 0 }
    }

    /// Returns the actions due now. `ahead` lists local uncommitted ends. `leads` is called only if there is
    /// work for the leader.
    pub(crate) fn plan(
        &mut self,
        view: &View,
        ahead: &[DurableEnd],
        now_ms: u64,
        leads: impl FnOnce() -> bool,
    ) -> Vec<Action> {
        // Those whose lease ends first get the free slots.
        let mut carried = Vec::from_iter(view.carried(self.me));
        carried.sort_by_key(|it| it.wake.as_ref().map(|wake| wake.until_ms));
        let mut actions = Vec::from_iter(carried.iter().map(|it| Action::Deliver(it.id, it.generation)));

        self.mark_followers(view, ahead);
        let ends = &self.seen;
        self.waiting.retain(|id, streams| {
            let Some(subscription) = view.subscription(*id) else { return false };
            if !is_idle(subscription, now_ms) {
                return true;
            }
            let tails = unacked_tails(view, subscription, streams, ends);
            let any = !tails.is_empty();
            if any {
                actions.push(Action::Wake(*id, tails));
            }
            any
        });

        let mut left = view.stranded().chain(view.due_subscriptions(now_ms)).peekable();
        if left.peek().is_some() && leads() {
            actions.extend(left.take(MAX_LEADER_WAKES).map(|it| Action::Wake(it.id, Tails::new())));
        }
        actions
    }

    /// Marks the subscriptions whose streams have new data.
    fn mark_followers(&mut self, view: &View, ahead: &[DurableEnd]) {
        let mut before = std::mem::take(&mut self.seen);
        self.seen = ahead.iter().map(|it| (it.id, it.end)).collect();
        if view.subscription_count() == 0 {
            return;
        }
        // A new follower may have missed ends seen earlier.
        if self.interests != view.interests_index() {
            self.interests = view.interests_index();
            before.clear();
        }
        for it in ahead.iter().filter(|it| before.get(&it.id) != Some(&it.end)) {
            for follower in view.followers(&it.name) {
                let streams = self.waiting.entry(follower.id).or_default();
                if streams.len() <= MAX_WAKE_TAILS {
                    streams.insert(it.id);
                }
            }
        }
    }
}

fn is_idle(subscription: &Subscription, now_ms: u64) -> bool {
    subscription.wake.is_none() && subscription.retry.is_none_or(|retry| retry.at_ms <= now_ms)
}

/// Returns the unacknowledged ends among `streams`.
fn unacked_tails(
    view: &View,
    subscription: &Subscription,
    streams: &BTreeSet<StreamId>,
    ends: &BTreeMap<StreamId, Position>,
) -> Tails {
    let unread = |(id, end): &(StreamId, Position)| {
        let stream = view.stream(*id).filter(|stream| *end > subscription.acked(stream));
        stream.is_some_and(|stream| view.follows(&subscription.interest, &stream.name))
    };
    match streams.len() > MAX_WAKE_TAILS {
        true => ends.iter().map(|(id, end)| (*id, *end)).filter(unread).take(MAX_WAKE_TAILS).collect(),
        false => streams.iter().filter_map(|id| Some((*id, *ends.get(id)?))).filter(unread).collect(),
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
