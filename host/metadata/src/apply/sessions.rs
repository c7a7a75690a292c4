//! Session lifecycle: `Register`, `Leave`, `Evict`, `Disown`.
//!
//! Ending a session is cheap however many streams it has open: their ownership is resolved lazily
//! (`State::effective`) and released by `RecoverSession`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Register, Rejection, SessionState};
use crate::digest::digest_of;
use crate::health::Evidence;
use crate::model::*;
use crate::records::*;
use crate::state::State;
use crate::version::V23;
use std::sync::Arc;

/// Starts a session. A node's epochs only increase, a session never registers twice, and a process that
/// continues an ended session is rejected if a later one exists.
pub(super) fn register(state: &mut State, index: u64, register: &Register) -> CommandResult {
    let registration = digest_of("register", register);
    let session = register.session;
    if state.is_removed(session.node) {
        return Err(Rejection::NodeRemoved(session.node));
    }

    let known = state.node(session.node).cloned();
    let highest = known.as_ref().map(|node| node.highest);
    if highest == Some(session.epoch) {
        let live = known.as_ref().and_then(|node| node.live.as_ref());
        if live.is_some_and(|live| live.registration == registration) {
            return Ok(Done::Redundant(Answer::Done));
        }
        return Err(Rejection::EpochTaken(session.epoch));
    }
    check_epoch(register, highest)?;

    if known.as_ref().is_some_and(|node| node.live.is_some()) {
        retire(state, index, session.node, RetiredBy::Replaced);
    }

    if register.added.renews_offsets && state.version >= V23 {
        // The salt takes the other half of the nonce.
        state.renew_offsets((register.nonce >> 64) as u32);
    }

    let info = register.info.clone();
    state.retain_overridden(session.node, &info.labels);
    let (slots, labels, draining) = match known {
        Some(node) => (node.slots, node.labels, node.draining),
        None => (info.slots, Arc::new(info.labels.clone()), false),
    };

    // A restart may have been the repair, so a new process starts without a record.
    if register.continues.is_none() && !has_crashed_again(state, session.node) {
        state.health.remove(&session.node);
    }

    let added = LiveExtension { grade: state.set_aside(session.node).map(|it| it.grade).unwrap_or_default() };
    let nonce = register.nonce;
    let live = Live { session, nonce, info, registered_index: index, registration, leaving: false, added };
    let live = Some(Arc::new(live));
    let mut node = Node { id: session.node, highest: session.epoch, live, slots, labels, draining };
    state.apply_changed_flags(index, &mut node, &register.info);
    state.put_node(node);
    state.live.insert(session, Progress::default());
    state.choose_salt();
    Ok(Done::Applied(Answer::Done))
}

/// Fails unless the new session may follow the node's `highest` epoch so far.
fn check_epoch(register: &Register, highest: Option<Epoch>) -> Result<(), Rejection> {
    let session = register.session;
    match (register.continues, highest) {
        (Some(epoch), Some(highest)) if epoch != highest => Err(Rejection::LaterProcess(highest)),
        (Some(epoch), None) => Err(Rejection::NoSession(Session { epoch, ..session })),
        (_, Some(highest)) if session.epoch < highest => {
            Err(Rejection::LowerEpoch { offered: session.epoch, highest })
        }
        _ => Ok(()),
    }
}

/// Whether the node is set aside for its crashes, and its last session did not end in a shutdown either.
fn has_crashed_again(state: &State, node: NodeId) -> bool {
    let is_crashing =
        state.set_aside(node).is_some_and(|it| matches!(it.evidence, Evidence::Crashing { .. }));
    let last = state.node(node).and_then(|it| state.retired(Session { node, epoch: it.highest }));
    is_crashing && last.is_some_and(|last| last.why != RetiredBy::Evicted)
}

/// Evicts a session.
pub(super) fn evict(state: &mut State, index: u64, session: Session, why: RetiredBy) -> CommandResult {
    match state.session_state(session) {
        SessionState::Registered => {}
        SessionState::Retired(_) => return Ok(Done::Redundant(Answer::Done)),
        SessionState::Unknown => return Err(Rejection::NoSession(session)),
    }

    retire(state, index, session.node, why);

    // A transfer to an evicted node would never complete.
    let coming: Vec<StreamId> = state.coming(session.node).collect();
    for stream in coming {
        state.cancel_transfer(stream);
    }
    Ok(Done::Applied(Answer::Done))
}

/// Evicts a session that has missed its heartbeats.
pub(super) fn evict_silent(state: &mut State, index: u64, session: Session) -> CommandResult {
    let is_leaving = state.sessions().any(|live| live.session == session && live.leaving);
    let done = evict(state, index, session, RetiredBy::Silent)?;

    if state.version >= V23 && !is_leaving && matches!(done, Done::Applied(_)) {
        state.retired.modify(&session, |retired| retired.added.crashed = true);
    }
    Ok(done)
}

/// Ends the registered session of a node.
fn retire(state: &mut State, index: u64, node: NodeId, why: RetiredBy) {
    let Some(mut node) = state.node(node).cloned() else {
        return;
    };
    let Some(live) = node.live.take() else {
        return;
    };

    let session = live.session;
    state.keep_flags(node.id, &live.info);
    state.loads.remove(&node.id);
    state.addresses.remove(&node.id);
    let progress = state.live.remove(&session).unwrap_or_default();
    state.put_node(node);
    state.put_retired(Retired {
        session,
        why,
        disowned: false,
        recovered: false,
        retired_index: index,
        nonce: live.nonce,
        wal: live.info.wal,
        lock: live.info.lock.clone(),
        evict_after: live.info.evict_after,
        progress,
        lost: Vec::new(),
        unexplained: false,
        added: RetiredExtension::default(),
    });
}

impl Apply<'_> {
    /// Affects only the proposer's own session, so that one node's mistake cannot drain another.
    pub(super) fn leave(&mut self) -> CommandResult {
        let session = self.by;
        let mut node = self.state.node(session.node).cloned().ok_or(Rejection::NoSession(session))?;
        let live = node.live.as_ref().filter(|live| live.session == session);
        let live = live.ok_or(Rejection::NoSession(session))?;
        if live.leaving {
            return Ok(Done::Redundant(Answer::Done));
        }

        node.live = Some(Arc::new(Live { leaving: true, ..(**live).clone() }));
        self.state.put_node(node);
        Ok(Done::Applied(Answer::Done))
    }

    pub(super) fn disown(&mut self, session: Session) -> CommandResult {
        let retired = self.state.retired(session).ok_or(Rejection::NotRetired(session))?;
        if retired.recovered || !retired.keeps_streams() {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.retired.modify(&session, |retired| retired.disowned = true);
        Ok(Done::Applied(Answer::Done))
    }
}
