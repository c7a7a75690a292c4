//! Faults of one node in a cluster of three, and the check that the other two serve every stream.

use super::{Cluster, StoreLink, machine, sleep_ms, until};
use anyhow::{Context, Result, ensure};
use headwater_node_env::sim::Firewall;
use headwater_node_metadata::NodeId;
use http::Method;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Makes a node forward a request instead of redirecting it.
pub const FORWARD: &[(&str, &str)] = &[("headwater-follow-redirects", "0")];
/// A slower request does not count as served.
const PROMPT: Duration = Duration::from_secs(1);
const FLAP_PERIOD: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFault {
    /// The connections of its peers to it are filtered.
    Inbound(Firewall),
    /// Its connections to its peers are filtered.
    Outbound(Firewall),
    /// All connections between it and its peers are filtered.
    Isolated(Firewall),
    /// Its link to the next node is cut.
    CutLink,
    /// It reaches neither peers nor clients nor the store.
    Vanished,
    NoStore,
    SlowStore,
    FlappingPeers,
    FlappingStore,
}

impl NodeFault {
    /// The time within which the other nodes serve every stream. See docs/recovery.md.
    pub fn limit(self) -> Duration {
        Duration::from_secs(match self {
            NodeFault::NoStore => 10,
            NodeFault::SlowStore | NodeFault::FlappingPeers | NodeFault::FlappingStore => 20,
            NodeFault::Vanished => 3,
            NodeFault::Inbound(_) | NodeFault::Outbound(_) | NodeFault::Isolated(_) | NodeFault::CutLink => 4,
        })
    }
}

/// A fault that lasts until this is dropped.
pub struct ActiveFault {
    heal: Box<dyn Fn()>,
    _flapping: JoinSet<()>,
}

impl Drop for ActiveFault {
    fn drop(&mut self) {
        (self.heal)();
    }
}

impl Cluster {
    /// Starts three nodes, and waits until they can fail over quickly.
    pub async fn start_with_defaults(&mut self) {
        self.bootstrap(3).await;
        self.wait_until_healthy().await;
    }

    /// Waits until all three nodes take streams and can fail over quickly.
    pub async fn wait_until_healthy(&self) {
        let sees_all = |node| {
            let view = self.parts(node).metadata.view();
            let takers = view.nodes().filter(|it| it.takes_streams() && view.reported(it.id).is_some());
            takers.filter_map(|it| view.lease_bound(it.session()?)).count() == 3
        };
        until(|| (1..=3).all(sees_all) && self.leader().is_some()).await;
    }

    pub fn inject(&self, fault: NodeFault, node: u64) -> ActiveFault {
        let (world, store) = (self.world.clone(), self.store_links[&node].clone());
        let set = move |is_on: bool| {
            let (own, peers) = (machine(node), [1 + node % 3, 1 + (node + 1) % 3].map(machine));
            let filter = |inbound, outbound| {
                for peer in &peers {
                    world.firewall(peer, &own, if is_on { inbound } else { Firewall::Accept });
                    world.firewall(&own, peer, if is_on { outbound } else { Firewall::Accept });
                }
            };
            let cut = |other: &str| if is_on { world.cut(&own, other) } else { world.heal(&own, other) };
            let cut_store = || store.send_modify(|link: &mut StoreLink| link.is_cut = is_on);
            match fault {
                NodeFault::Inbound(rule) => filter(rule, Firewall::Accept),
                NodeFault::Outbound(rule) => filter(Firewall::Accept, rule),
                NodeFault::Isolated(rule) => filter(rule, rule),
                NodeFault::FlappingPeers => filter(Firewall::Drop, Firewall::Drop),
                NodeFault::CutLink => cut(&peers[0]),
                NodeFault::Vanished => {
                    [&*peers[0], &*peers[1], "client"].into_iter().for_each(cut);
                    cut_store();
                }
                NodeFault::NoStore | NodeFault::FlappingStore => cut_store(),
                NodeFault::SlowStore => {
                    store.send_modify(|link| link.delay = Duration::from_secs(2) * u32::from(is_on))
                }
            }
        };
        set(true);
        let mut flapping = JoinSet::new();
        if matches!(fault, NodeFault::FlappingPeers | NodeFault::FlappingStore) {
            let set = set.clone();
            flapping.spawn(async move {
                for is_on in [false, true].into_iter().cycle() {
                    sleep(FLAP_PERIOD).await;
                    set(is_on);
                }
            });
        }
        ActiveFault { heal: Box::new(move || set(false)), _flapping: flapping }
    }

    /// Waits until two nodes serve `streams` and new ones without the third, which it returns. Fails if that is
    /// not so within the limit of a fault that has just begun, plus any explicit eviction timeout.
    pub async fn expect_service(&self, fault: NodeFault, node: u64, streams: &[String]) -> Result<u64> {
        let start = Instant::now();
        let timeout = if self.fast_failover { Duration::ZERO } else { self.config(node).cluster.evict_after };
        // A broken link has two ends.
        let suspects = if fault == NodeFault::CutLink { vec![node, 1 + node % 3] } else { vec![node] };
        loop {
            let view = self.parts(1 + (node + 1) % 3).metadata.view();
            let is_out = |id: NodeId| {
                view.node(id).is_some_and(|it| {
                    !it.takes_streams() && it.session().is_none_or(|it| view.open_count(it) == 0)
                })
            };
            let out = suspects.iter().copied().find(|suspect| is_out(NodeId(*suspect)));
            let served =
                async { self.check_service(out.context("the node still has its streams")?, streams).await };
            let result = served.await;
            let elapsed = start.elapsed();
            ensure!(
                elapsed <= fault.limit() + timeout,
                "no service {elapsed:?} after {fault:?} on node {node}: {result:?}"
            );
            if let (Ok(()), Some(out)) = (result, out) {
                println!("{fault:?} on node {node}: served after {elapsed:?}");
                return Ok(out);
            }
            sleep_ms(100).await;
        }
    }

    /// Checks that every node but `out` reports the tails of `streams`, and creates and writes a stream.
    pub async fn check_service(&self, out: u64, streams: &[String]) -> Result<()> {
        self.check_service_through(&Vec::from_iter((1..=3).filter(|via| *via != out)), streams).await
    }

    /// The same for any nodes.
    pub async fn check_service_through(&self, nodes: &[u64], streams: &[String]) -> Result<()> {
        let checks = nodes.iter().map(|&via| async move {
            let new = format!("/new/{via}/{}", self.parts(via).env.now_ms());
            let reads = streams.iter().map(|path| (Method::HEAD, path, ""));
            for (method, path, body) in reads.chain([(Method::PUT, &new, ""), (Method::POST, &new, "x")]) {
                let response =
                    timeout(PROMPT, self.follow_with(via, method.clone(), path, FORWARD, body)).await;
                let is_served = response.as_ref().is_ok_and(|response| response.status.is_success());
                ensure!(is_served, "{method} {path} through node {via}: {response:?}");
            }
            Ok(())
        });
        futures_util::future::try_join_all(checks).await.map(drop)
    }
}
