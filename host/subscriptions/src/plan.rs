//! Decides what this node does for subscriptions. Pure: views, what the own streams have, the time.
//!
//! Three reasons to act. A wake that this session issued is to be delivered. An own stream has news for an
//! idle subscription: a wake is issued at once, whatever is committed. And the leader looks after what is
//! left: news that only the metadata knows of, workers that were lost, wakes whose session ended.

use headwater_metadata::{Position, Session, StreamId, Subscription, SubscriptionId, Tails, View};
use headwater_node_stream::DurableEnd;
use std::collections::{BTreeMap, BTreeSet};

/// Durable ends that a wake is issued with. One would do; they save the next question.
pub(super) const TOLD: usize = 64;
/// Wakes that the leader issues at a time for others.
const AT_A_TIME: usize = 256;

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Deliver the wake of this generation.
    Deliver(SubscriptionId, u64),
    /// Issue a wake, knowing these ends.
    Wake(SubscriptionId, Tails),
}

/// What a session remembers from one look to the next. It begins with nothing: what it does not know, the
/// metadata does, or will.
pub struct Attention {
    me: Session,
    /// Ends that were looked at.
    seen: BTreeMap<StreamId, Position>,
    /// Subscriptions that may have news here, and were busy, or put off, or are new; and the streams that they may
    /// have it in. More than [`TOLD`] stand for any stream.
    waiting: BTreeMap<SubscriptionId, BTreeSet<StreamId>>,
    interests: u64,
}

impl Attention {
    /// Of this session.
    pub fn new(me: Session) -> Attention {
        Attention { me, seen: BTreeMap::new(), waiting: BTreeMap::new(), interests: 0 }
    }

    /// What there is to do now. `ahead`: own streams with more than the metadata knows. `leads` is asked when
    /// there is something for the leader to do.
    pub fn look(
        &mut self,
        view: &View,
        ahead: &[DurableEnd],
        now_ms: u64,
        leads: impl FnOnce() -> bool,
    ) -> Vec<Action> {
        let mut actions: Vec<Action> =
            view.carried(self.me).map(|it| Action::Deliver(it.id, it.generation)).collect();
        self.notice(view, ahead);
        let ends = &self.seen;
        self.waiting.retain(|id, streams| {
            let Some(subscription) = view.subscription(*id) else { return false };
            if !is_idle(subscription, now_ms) {
                return true;
            }
            let tails = news(view, subscription, streams, ends);
            let any = !tails.is_empty();
            if any {
                actions.push(Action::Wake(*id, tails));
            }
            any
        });
        let mut left = view.stranded().chain(view.due_subscriptions(now_ms)).peekable();
        if left.peek().is_some() && leads() {
            actions.extend(left.take(AT_A_TIME).map(|it| Action::Wake(it.id, Tails::new())));
        }
        actions
    }

    /// Finds the subscriptions that streams have news for.
    fn notice(&mut self, view: &View, ahead: &[DurableEnd]) {
        let mut before = std::mem::take(&mut self.seen);
        self.seen = ahead.iter().map(|it| (it.id, it.end)).collect();
        if view.subscription_count() == 0 {
            return;
        }
        // Whoever begins to follow may have missed what was looked at before.
        if self.interests != view.interests_index() {
            self.interests = view.interests_index();
            before.clear();
        }
        for it in ahead.iter().filter(|it| before.get(&it.id) != Some(&it.end)) {
            for follower in view.followers(&it.name) {
                let streams = self.waiting.entry(follower.id).or_default();
                if streams.len() <= TOLD {
                    streams.insert(it.id);
                }
            }
        }
    }
}

fn is_idle(subscription: &Subscription, now_ms: u64) -> bool {
    subscription.wake.is_none() && subscription.retry.is_none_or(|retry| retry.at_ms <= now_ms)
}

/// Ends past what the subscription has acknowledged. `streams`: where to look for them.
fn news(
    view: &View,
    subscription: &Subscription,
    streams: &BTreeSet<StreamId>,
    ends: &BTreeMap<StreamId, Position>,
) -> Tails {
    let unread = |(id, end): &(StreamId, Position)| {
        let stream = view.stream(*id).filter(|stream| *end > subscription.acked(stream));
        stream.is_some_and(|stream| subscription.interest.follows(&stream.name))
    };
    match streams.len() > TOLD {
        true => ends.iter().map(|(id, end)| (*id, *end)).filter(unread).take(TOLD).collect(),
        false => streams.iter().filter_map(|id| Some((*id, *ends.get(id)?))).filter(unread).collect(),
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
