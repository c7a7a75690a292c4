//! Runs a consistency check after each change and acts on the result.
//!
//! Fencing state decides who may write. A member in the minority stops immediately and leaves a marker for
//! its next start; with no majority, all members stall.
//!
//! Placement state only routes requests. A member in the minority gives up leadership and its session, then
//! repairs itself; with no majority, the leader resets placement so that every node derives it from the
//! fencing state.

use super::majority::Verdict;
use super::rpc::{DigestRequest, DigestResponse};
use super::{ConsistencyStatus, DivergenceMarker};
use crate::core::Core;
use crate::error::Fatal;
use crate::liveness::heartbeat_interval;
use crate::membership;
use crate::propose::Proposer;
use headwater_node_env::count;
use headwater_node_metadata::Command;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Result of one consistency check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// Every member that was asked responded with the local digests.
    Consistent,
    /// No member differs, but some did not respond.
    Incomplete,
    /// Some member differs, and the local state prevails.
    Prevails,
    /// The fencing state differs and no version has a majority.
    NoMajority,
    /// The majority has a different state.
    Diverged,
}

/// Checks after each change, and repeats until every voter has responded. Runs until shutdown.
pub(crate) async fn watch(core: Arc<Core>, proposer: Proposer) {
    let mut views = core.published.subscribe();
    let mut stop = core.stop.subscribe();
    let mut asks_all = false;
    loop {
        views.mark_unchanged();
        let agreement = if asks_all { None } else { compare_with_voters(&core).await };
        let comparison = match agreement {
            Some(comparison) => comparison,
            None => compare(&core).await,
        };
        reset_placement(&core, &proposer).await;

        let again = match comparison {
            Comparison::Consistent => Duration::MAX,
            Comparison::Incomplete => core.settings.evict_after,
            Comparison::Prevails | Comparison::NoMajority | Comparison::Diverged => Duration::ZERO,
        };
        let pause = heartbeat_interval(core.settings.evict_after);
        let due = async {
            core.env.clock.sleep(pause).await;
            tokio::select! {
                biased;
                () = core.consistency.check_requested.notified() => true,
                _ = views.changed() => false,
                () = core.env.clock.sleep(again) => false,
            }
        };
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            is_requested = due => asks_all = is_requested,
        }
    }
}

/// The usual check, whose cost does not grow with the cluster. A learner that has diverged finds that out by its own.
/// Returns `None` if all members must be asked, because a state differs or no voter has responded.
async fn compare_with_voters(core: &Core) -> Option<Comparison> {
    if core.consistency.status() != ConsistencyStatus::Sound
        || !differing(&core.consistency.known.lock()).is_empty()
    {
        return None;
    }
    let members = core.members();
    let (index, own) = core.published.recent.newest()?;
    if members.voters.len() == members.all.len() {
        return None;
    }

    let mut silent =
        BTreeSet::from_iter(members.others(core.me.member).filter(|it| members.voters.contains(it)));
    let voters = silent.len();
    let request = DigestRequest::new(index, Some(own));
    for (voter, response) in core.peers.digests_of(Vec::from_iter(silent.clone()), request).await {
        match response {
            DigestResponse::Digests(digests) if digests == own => silent.remove(&voter),
            DigestResponse::Digests(_) => return None,
            DigestResponse::Unknown { .. } | DigestResponse::Diverged => continue,
        };
    }
    if silent.len() == voters {
        return None;
    }

    count(&core.counters.state_comparisons);
    let comparison = if silent.is_empty() { Comparison::Consistent } else { Comparison::Incomplete };
    core.consistency.known.lock().unresponsive = silent;
    Some(comparison)
}

/// Compares the state at the local applied index with all members, and acts on the result.
pub(super) async fn compare(core: &Arc<Core>) -> Comparison {
    if core.consistency.is_diverged() {
        return Comparison::Diverged;
    }
    let Some((index, own)) = core.published.recent.newest() else { return Comparison::Incomplete };

    let members = core.members();
    let responses = core.peers.collect_digests(&members, DigestRequest::new(index, Some(own))).await;
    count(&core.counters.state_comparisons);

    let me = core.me.member;
    let now = core.env.clock.monotonic();
    let (fencing, placement, differs, unresponsive, kept) = {
        let mut known = core.consistency.known.lock();
        let before = differing(&known);
        let fencing = known.fencing.update(me, &own, &responses, &members);
        let placement = known.placement.update(me, &own, &responses, &members);
        let responded = |member: &u64| matches!(responses.get(member), Some(DigestResponse::Digests(_)));
        known.unresponsive = members.others(me).filter(|member| !responded(member)).collect();
        known.kept &= !known.fencing.differing.is_empty();
        known.unsettled = known.unsettled.filter(|_| placement == Verdict::Unsettled);
        if placement == Verdict::Unsettled {
            known.unsettled.get_or_insert(now);
        }

        let after = differing(&known);
        if !after.is_subset(&before) {
            count(&core.counters.state_differences);
            tracing::error!(
                index, fencing = ?known.fencing.differing, placement = ?known.placement.differing,
                "metadata state differs from other members"
            );
        }
        (fencing, placement, !after.is_empty(), !known.unresponsive.is_empty(), known.kept)
    };

    match (fencing, placement) {
        (Verdict::Differs(majority), _) => {
            stop_diverged(core, index, majority).await;
            Comparison::Diverged
        }
        (Verdict::Unsettled, _) if !kept => {
            if core.consistency.set_status(ConsistencyStatus::Unsettled) {
                tracing::error!(index, "{}", super::NO_MAJORITY);
            }
            Comparison::NoMajority
        }
        (_, Verdict::Differs(majority)) => {
            tracing::error!(
                index,
                ?majority,
                "placement state diverged from the majority; ending the session to repair it"
            );
            membership::transfer_leadership(core).await;
            core.consistency.known.lock().sources = majority;
            core.consistency.set_status(ConsistencyStatus::Apart);
            Comparison::Diverged
        }
        _ => {
            if core.consistency.set_status(ConsistencyStatus::Sound) {
                tracing::info!(index, "fencing state divergence resolved");
            }
            match unresponsive {
                _ if differs => Comparison::Prevails,
                true => Comparison::Incomplete,
                false => Comparison::Consistent,
            }
        }
    }
}

fn differing(known: &super::PeerStates) -> BTreeSet<u64> {
    known.fencing.differing.union(&known.placement.differing).copied().collect()
}

/// Stops the member immediately, since its state may claim streams that it does not own. The marker makes the
/// next start repair it.
pub(super) async fn stop_diverged(core: &Arc<Core>, index: u64, sources: BTreeSet<u64>) {
    let marker = DivergenceMarker { index, sources };
    let env = core.env.clone();
    let paths = core.paths.clone();
    if let Err(error) = core.env.blocking(move || marker.save(&env, &paths)).await {
        tracing::error!(%error, "failed to write the divergence marker; the next start will detect it again");
    }
    core.fatal.report(Fatal::Differs(index));
}

/// On the leader, resets placement if the fencing state is consistent and the placement state has had no
/// majority for an eviction timeout.
async fn reset_placement(core: &Arc<Core>, proposer: &Proposer) {
    let since = core.consistency.known.lock().unsettled;
    let waited = since.map(|since| core.env.clock.monotonic().saturating_sub(since));
    let due = waited.is_some_and(|waited| waited >= core.settings.evict_after);
    if !due || core.consistency.status() != ConsistencyStatus::Sound || !core.is_leader() {
        return;
    }
    tracing::error!("placement state diverged with no majority; resetting placement");
    count(&core.counters.placement_resets);
    if let Err(error) = proposer.propose(None, Command::ResetPlacement).await {
        tracing::warn!(%error, "placement reset failed; retrying");
    }
}
