//! Address exchange and joining. At each start a member sends a hello to every known or configured address
//! until all have responded. A leader adds an unknown sender as a learner.

use crate::core::Core;
use crate::error::{Fatal, StartError};
use crate::peer::client::Client;
use crate::removal::{self, NODE_REMOVED};
use crate::types::MemberInfo;
use crate::wire;
use futures_util::future::join_all;
use headwater_node_env::Backoff;
use headwater_node_transport::{AddressBook, Lane, Peer, PeerError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A member introduces itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HelloRequest {
    pub me: Peer,
}

/// Response to a [`HelloRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HelloResponse {
    /// The responder's address book, including itself.
    pub book: Vec<Peer>,
    /// Whether the responder sees the sender in the membership.
    pub member: bool,
    /// Why the leader did not add the member.
    pub last_error: Option<String>,
}

const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(400);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Leaderless rounds that an ordinary election can explain.
const ELECTION_ROUNDS: u32 = 2;

/// Route on which a starting process checks whether its member is already running.
pub(crate) const DUPLICATE_PROBE_PATH: &str = "/same";
/// Long enough for a live process on a busy machine, and short enough for the copy to replace a hung process
/// before its session is evicted.
const DUPLICATE_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if another process responds as this member, which means that the directory is a copy. Two processes
/// voting as one member could elect two leaders in one term.
pub(crate) async fn check_not_copy(client: &Client, book: &AddressBook, me: &Peer) -> Result<(), StartError> {
    let Some(before) = book.get(me.member).filter(|before| before.address != me.address) else {
        return Ok(());
    };
    let message = client.message(me);
    let call = client.request_at(
        &before.address,
        Some(me.member),
        Lane::Control,
        DUPLICATE_PROBE_PATH,
        message,
        DUPLICATE_PROBE_TIMEOUT,
    );
    match call.await {
        Ok(_) => Err(StartError::Copied(before.address)),
        Err(_) => Ok(()),
    }
}

/// Any successful response tells the caller that this member is running.
pub(crate) fn handle_duplicate_probe(core: &Core, copy: &Peer) -> Result<(), String> {
    headwater_node_env::count(&core.counters.duplicates);
    tracing::warn!(address = copy.address, "a process was started with a copy of this data directory");
    Ok(())
}

/// Records the sender's address and, on the leader, adds it as a learner.
pub(crate) async fn handle_hello(core: &Arc<Core>, hello: HelloRequest) -> Result<HelloResponse, String> {
    if hello.me.member == core.me.member && hello.me.epoch != core.epoch() {
        if hello.me.epoch > core.epoch() {
            core.fatal.report(Fatal::PlaceTaken);
        }
        return Err("member id is already in use".to_owned());
    }

    let member = hello.me.member;
    let node = hello.me.node;
    if core.settings.single_node && node != core.me.node {
        return Err(format!(
            "node {} runs with --auto-restore, which allows no other node. Give it a volume, start it once with that \
             flag, and then restart it without the flag",
            core.me.node
        ));
    }

    core.book_file.learn([hello.me]).await;
    let mut last_error = None;
    if core.is_leader() && !core.has_member(member) {
        removal::admit(core, node).await?;
        let _shared = core.membership_lock.try_read().map_err(|_| "an upgrade is being finalized")?;
        tracing::info!(member, %node, "adding new member as a learner");
        match core.raft.add_learner(member, MemberInfo { node }, false).await {
            Ok(_) => headwater_node_env::count(&core.counters.membership_changes),
            Err(error) => {
                tracing::debug!(member, %error, "failed to add a learner");
                let cause = match core.has_quorum() {
                    true => "the membership or the leader is changing",
                    false => "the leader has no quorum: is a majority of the voters running and reachable?",
                };
                last_error = Some(core.root_cause_or(cause.to_owned()));
            }
        }
    }

    Ok(HelloResponse { book: core.transport.book().all(), member: core.has_member(member), last_error })
}

/// Decodes a response, and records it if it says that this node was removed.
fn read_response(core: &Core, bytes: &[u8]) -> Result<HelloResponse, String> {
    let response = wire::read_message::<Result<HelloResponse, String>>(bytes)?;
    if response.as_ref().is_err_and(|why| why == NODE_REMOVED) {
        core.removed.send_replace(true);
    }
    response
}

/// Sends a hello to one member and returns whether it was accepted.
pub(crate) async fn ping(core: &Core, member: u64) -> bool {
    if member == core.me.member {
        return true;
    }
    let message = core.client.message(&HelloRequest { me: core.my_peer() });
    let response = core.client.request(member, Lane::Control, "/hello", message, PING_TIMEOUT).await;
    response.is_ok_and(|bytes| read_response(core, &bytes).is_ok())
}

/// Result of one round of hellos.
#[derive(Default)]
pub(crate) struct Round {
    /// The last rejection.
    pub rejected: Option<String>,
    /// A peer reported this member as part of the membership.
    pub member: bool,
    /// Why the leader did not add the member.
    last_error: Option<String>,
    reached: BTreeSet<String>,
    /// The last error other than a rejection.
    missed: Option<String>,
}

impl Round {
    /// The reason, if every known peer rejected this member. One rejection is not enough: that address may
    /// now belong to another cluster while the real peers restart.
    pub(crate) fn rejected_by_all(&self) -> Option<&String> {
        self.rejected.as_ref().filter(|_| self.reached.is_empty() && self.missed.is_none())
    }

    /// Why this member has not joined yet; `None` if no peer is known.
    pub(crate) fn last_error(&self, address: &str) -> Option<String> {
        if self.last_error.is_some() {
            return self.last_error.clone();
        }
        if self.member {
            return Some(format!(
                "this node was admitted but receives nothing at {address}: can the other nodes reach that \
                 address? If not, correct --advertise-peer"
            ));
        }
        // A node that did not respond may be the leader.
        let restore = match self.missed.is_none() && self.rejected.is_none() {
            true => {
                " If a majority of their data directories is lost, run `headwater restore` (with Helm, see \
                 docs/kubernetes.md#restore)"
            }
            false => "",
        };
        let leaderless = (!self.reached.is_empty()).then(|| {
            format!("no leader among the responding nodes: is a majority of voters running and reachable?{restore}")
        });
        let why: Vec<String> =
            leaderless.into_iter().chain(self.rejected.clone()).chain(self.missed.clone()).collect();
        (!why.is_empty()).then(|| why.join("; "))
    }
}

/// Sends one hello to each peer. After several leaderless rounds, includes externally discovered addresses.
pub(crate) async fn round(core: &Arc<Core>, already: &BTreeSet<String>, leaderless: u32) -> Round {
    let elsewhere = match leaderless > ELECTION_ROUNDS {
        true => core.env.timeout(HELLO_TIMEOUT, core.callbacks.addresses()).await.unwrap_or_default(),
        false => Vec::new(),
    };

    // A member that reaches the leader has no need for other addresses, which may never respond again.
    let members = Some(core.members().all).filter(|all| core.has_quorum() && all.contains(&core.me.member));
    let seeds = if members.is_some() { &[][..] } else { &core.settings.join };
    let addresses: BTreeSet<String> = core
        .transport
        .book()
        .all()
        .into_iter()
        .filter(|peer| peer.member != core.me.member)
        .filter(|peer| members.as_ref().is_none_or(|members| members.contains(&peer.member)))
        .map(|peer| peer.address)
        .chain(seeds.iter().cloned())
        .chain(elsewhere)
        .filter(|address| *address != core.address && !already.contains(address))
        .collect();

    let hello = HelloRequest { me: core.my_peer() };
    let call = addresses.into_iter().map(|address| {
        let message = core.client.message(&hello);
        async move {
            let response =
                core.client.request_at(&address, None, Lane::Control, "/hello", message, HELLO_TIMEOUT).await;
            (address, response)
        }
    });

    let mut round = Round::default();
    for (address, response) in join_all(call).await {
        let welcome = match response {
            Ok(bytes) => read_response(core, &bytes),
            Err(PeerError::Refused { peer, why }) => {
                round.rejected = Some(format!("{peer}: {why}"));
                continue;
            }
            Err(error) => Err(error.to_string()),
        };
        match welcome {
            Ok(welcome) => {
                round.member |= welcome.member;
                round.last_error = welcome.last_error.or(round.last_error.take());
                core.book_file.learn(welcome.book).await;
                round.reached.insert(address);
            }
            Err(why) => round.missed = Some(why),
        }
    }
    round
}

/// Sends hellos until every peer has responded, and again when the address book changes or the leader is
/// lost: all peers may have moved, or this member may have been removed during a partition.
pub(crate) async fn announce_loop(core: Arc<Core>) {
    let mut notified = BTreeSet::new();
    let mut changes = core.book_file.changes();
    let mut backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
    let mut leaderless = 0;

    loop {
        let lost = !core.has_leader();
        leaderless = if lost { leaderless + 1 } else { 0 };
        let lacks_address =
            core.members().all.iter().any(|member| core.transport.book().get(*member).is_none());
        if lost || lacks_address || !core.has_member(core.me.member) {
            notified.clear();
        }

        changes.mark_unchanged();
        let round = round(&core, &notified, leaderless).await;
        if let Some(why) = round.rejected {
            tracing::warn!(%why, "a peer rejected this node");
        }
        notified.extend(round.reached);
        core.book_file
            .remove_former(|member| core.has_member(member), |peer| !lost && has_left(&core, peer))
            .await;

        let settled = round.missed.is_none() && !lost && core.has_member(core.me.member);
        let delay = if settled {
            // Retries stay slow until the address book changes.
            backoff = Backoff::new(MAX_RETRY_DELAY, MAX_RETRY_DELAY);
            ANNOUNCE_INTERVAL
        } else {
            backoff.next_delay()
        };
        let mut stop = core.stop.subscribe();
        tokio::select! {
            biased;
            () = core.env.clock.sleep(delay) => {}
            _ = changes.changed() => backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY),
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

fn has_left(core: &Core, peer: &Peer) -> bool {
    crate::membership::has_ended(&core.published.view(), peer.node, peer.epoch)
}
