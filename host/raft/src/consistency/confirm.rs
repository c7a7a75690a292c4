//! Confirms a result against a second member's state before it is returned.
//!
//! A follower gets the leader's digest for free with each proposal response and read index. The leader has to
//! query its peers, which costs a round trip. If no peer can respond, the result is returned unconfirmed.

use super::rpc::{DigestRequest, DigestResponse};
use super::watch::{Comparison, compare};
use crate::core::Core;
use crate::liveness::heartbeat_interval;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use headwater_node_env::count;
use headwater_node_metadata::Digest;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for any peer's digest.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
/// How many learners are asked if no other voter responds.
const MAX_LEARNERS: usize = 2;

/// Waits until another member is known to have the same fencing digest at `index` or later. The entry must
/// already be applied locally. Blocks while the local state may be the divergent one.
///
/// `leader` is the digest that came with another member's response. Returns false if it differs from the
/// local one, in which case that response must be discarded.
pub(crate) async fn confirm(core: &Arc<Core>, index: u64, leader: Option<Digest>) -> bool {
    let recent = &core.published.recent;
    if let Some(leader) = leader {
        // A state installed from a snapshot has no earlier digests.
        if recent.at(index).is_none_or(|own| own.fencing == leader) {
            return true;
        }
        Box::pin(wait_resolved(core)).await;
        return false;
    }
    // One request at a time; it usually also covers the callers queued behind it.
    let mut confirmed = core.consistency.confirmed.lock().await;
    if *confirmed >= index {
        return true;
    }
    let Some((index, own)) = recent.newest() else { return true };
    if !Box::pin(peer_agrees(core, DigestRequest::new(index, Some(own)), own.fencing)).await {
        Box::pin(wait_resolved(core)).await;
    }
    *confirmed = index;
    true
}

/// Waits until the local state is undisputed or prevails.
async fn wait_resolved(core: &Arc<Core>) {
    while !matches!(
        compare(core).await,
        Comparison::Consistent | Comparison::Incomplete | Comparison::Prevails
    ) {
        core.env.clock.sleep(heartbeat_interval(core.settings.evict_after)).await;
    }
}

/// Whether the first digest received matches `own`. True if no peer returns one.
async fn peer_agrees(core: &Core, request: DigestRequest, own: Digest) -> bool {
    let members = core.members();
    let unresponsive = core.consistency.known.lock().unresponsive.clone();
    let responsive = members.others(core.me.member).filter(|it| !unresponsive.contains(it));
    let (voters, mut learners): (Vec<u64>, Vec<u64>) = responsive.partition(|it| members.voters.contains(it));
    learners.truncate(MAX_LEARNERS);
    let targets = if voters.is_empty() { learners } else { voters };
    let mut responses: FuturesUnordered<_> =
        targets.iter().map(|member| core.peers.request(*member, request)).collect();
    let first = async {
        while let Some(response) = responses.next().await {
            if let Some(DigestResponse::Digests(digests)) = response {
                return Some(digests.fencing == own);
            }
        }
        None
    };
    if let Some(same) = core.env.timeout(CONFIRM_TIMEOUT, first).await.flatten() {
        return same;
    }
    // Skip these members until they respond to a consistency check.
    core.consistency.known.lock().unresponsive.extend(targets);
    if members.all.len() > 1 {
        count(&core.counters.answers_unconfirmed);
    }
    true
}
