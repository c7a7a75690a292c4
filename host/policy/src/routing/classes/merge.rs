//! Finds the flood that fills a table, and merges its classes. Pure.
//!
//! The search starts with all classes, and narrows them by one feature after another: the operation, each segment of
//! the name, each part of the address. It keeps the classes with the heaviest value, or those with scattered values if
//! together they weigh more. The merged class has what the remaining ones have in common, so a quiet class is only
//! merged if no feature tells it from the flood.

use super::class::Verdict;
use super::names::MAX_SEGMENTS;
use super::network::LEVELS;
use super::{ClassKey, RequestClass};
use std::collections::BTreeMap;

/// A value is scattered if its classes take less memory. A merge therefore frees about as much, which bounds how
/// often a flood can cause one.
const MIN_GROUP_BYTES: usize = 16 << 10;

#[derive(Clone, Copy)]
struct Member<'a> {
    position: usize,
    key: &'a ClassKey,
    bytes: usize,
}

/// Replaces the classes of the largest flood by one. Leaves fewer classes than before, unless there are none.
pub(super) fn merge_flood<V: Verdict>(classes: &mut Vec<RequestClass<V>>) {
    let mut positions = Vec::from_iter(find_flood(classes).iter().map(|member| member.position));
    positions.sort_unstable();

    let flood = Vec::from_iter(positions.iter().rev().map(|position| classes.swap_remove(*position)));
    // A single class can only be the largest flood among a few very large ones, and has to go.
    if flood.len() > 1 {
        classes.extend(flood.into_iter().reduce(join));
    }
}

fn find_flood<V: Verdict>(classes: &[RequestClass<V>]) -> Vec<Member<'_>> {
    let mut members = Vec::with_capacity(classes.len());
    for (position, class) in classes.iter().enumerate() {
        members.push(Member { position, key: &class.key, bytes: class.bytes() });
    }

    // Classes can only be joined if they agree on these.
    let kind = |key: &ClassKey| {
        (key.operation as u8, key.names.segments().count(), key.clients.map(|clients| clients.is_v4()))
    };
    members = group(members, kind).max_by_key(|group| weight(group)).unwrap_or_default();

    for index in 0..MAX_SEGMENTS {
        members = narrow(members, |key| key.names.segments().nth(index));
        members = narrow(members, |key| key.names.segments().nth(index).map(|segment| segment.stem()));
    }
    for level in 0..LEVELS {
        members = narrow(members, |key| key.clients.map(|clients| clients.at_level(level)));
    }
    narrow(members, |key| key.names.length())
}

/// The members with the heaviest value of `feature`, or those with scattered values.
fn narrow<'a, T: Ord>(members: Vec<Member<'a>>, feature: impl Fn(&'a ClassKey) -> T) -> Vec<Member<'a>> {
    let mut heaviest = Vec::new();
    let mut scattered = Vec::new();
    for group in group(members, feature) {
        if group.len() == 1 || weight(&group) < MIN_GROUP_BYTES {
            scattered.extend(group);
        } else if weight(&group) > weight(&heaviest) {
            heaviest = group;
        }
    }

    if weight(&heaviest) >= weight(&scattered) { heaviest } else { scattered }
}

fn group<'a, T: Ord>(
    members: Vec<Member<'a>>,
    feature: impl Fn(&'a ClassKey) -> T,
) -> impl Iterator<Item = Vec<Member<'a>>> {
    let mut groups = BTreeMap::<T, Vec<Member<'a>>>::new();
    for member in members {
        groups.entry(feature(member.key)).or_default().push(member);
    }
    groups.into_values()
}

fn weight(members: &[Member<'_>]) -> usize {
    members.iter().map(|member| member.bytes).sum()
}

fn join<V: Verdict>(mut joined: RequestClass<V>, other: RequestClass<V>) -> RequestClass<V> {
    joined.key.join(&other.key);
    for decision in other.decisions {
        joined.add(decision);
    }
    joined
}
