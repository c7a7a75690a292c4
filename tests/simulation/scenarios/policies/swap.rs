//! Two policies alternate under load, through an election, a restart and a drain.

use super::hostile::{activate, fallbacks, keep_normal_cache, routed_by};
use crate::harness::operator::{add_latency, placed_stream, start, start_with};
use crate::harness::{NODES, client_url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use headwater_harness::{Client, Response, eventually, prebuilt, scale, wait_until};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Requests per second for one client, which waits for each response.
const RATE_PER_CLIENT: u64 = 25;
/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Reads of each stream between its creation and its deletion.
const READS: u64 = 12;

/// What the clients observe.
#[derive(Default)]
struct Seen {
    requests: AtomicU64,
    /// The address of the node that is restarting. Failures of requests to it are expected.
    restarting: Mutex<Option<String>>,
    failed: Mutex<Vec<String>>,
    /// The policies that redirects name.
    policies: Mutex<BTreeSet<String>>,
    /// The number of placed streams, by the policy that the response names.
    placed: Mutex<BTreeMap<String, u64>>,
    stop: AtomicBool,
}

impl Seen {
    /// Sends a request and follows redirects. On failure, records it and returns `None`.
    async fn request(&self, client: &Client, method: &str, url: &str) -> Option<Response> {
        let (before, mut last_url) = (self.restarting(), url.to_owned());
        let response = self.follow(client, method, &mut last_url).await;
        match response {
            Ok(response) => {
                self.requests.fetch_add(1, Relaxed);
                Some(response)
            }
            Err(_) if before.or(self.restarting()).is_some_and(|node| last_url.starts_with(&node)) => None,
            Err(why) => {
                self.failed.lock().unwrap().push(format!("{method} {url} at {last_url}: {why:#}"));
                None
            }
        }
    }

    fn restarting(&self) -> Option<String> {
        self.restarting.lock().unwrap().clone()
    }

    /// Follows redirects and leaves the last URL in `url`. The first append places a stream, and one of its
    /// responses names the policy.
    async fn follow(&self, client: &Client, method: &str, url: &mut String) -> Result<Response> {
        let mut chose = None;
        for _ in 0..4 {
            let request = client.request(method, &*url).content_type("text/plain");
            let request = if method == "POST" { request.body("x") } else { request };
            let response = request.send().await?;
            chose = chose.or(response.header("headwater-policy").map(str::to_owned));
            if response.status.as_u16() != 307 {
                ensure!(response.status.is_success(), "{}", response.describe());
                if method == "POST" {
                    let chose = chose.context("no response names the policy that placed the stream")?;
                    *self.placed.lock().unwrap().entry(chose).or_default() += 1;
                }
                return Ok(response);
            }
            let policy = response.header("headwater-policy").context("the redirect names no policy")?;
            // A node that has just started uses the native rule until it has compiled the policies.
            if self.restarting().is_none() {
                self.policies.lock().unwrap().insert(policy.to_owned());
            }
            *url = response.header("location").context("no location")?.to_owned();
        }
        bail!("too many redirects")
    }

    /// Creates, uses and deletes streams at a steady rate.
    async fn work(&self, client: &Client, base: &str, lane: u64, pace: Duration) {
        // A delayed client catches up on missed ticks.
        let mut ticks = tokio::time::interval(pace);
        for turn in 0_u64.. {
            let url = format!("{base}/swap/{lane}/{turn}");
            // Clients in lockstep could place all of their streams under the same policy.
            let read_count = if turn == 0 { lane % READS } else { READS };
            let reads = (0..read_count).map(|read| if read % 2 == 0 { "GET" } else { "HEAD" });
            for method in ["PUT", "POST"].into_iter().chain(reads).chain(["DELETE"]) {
                ticks.tick().await;
                if self.stop.load(Relaxed) {
                    return;
                }
                if self.request(client, method, &url).await.is_none() {
                    ticks.reset_after(RETRY_DELAY);
                    break;
                }
            }
        }
    }

    async fn progress(&self, more: u64) -> Result<()> {
        let goal = self.requests.load(Relaxed) + more;
        eventually(&format!("{more} more requests"), || async {
            ensure!(self.requests.load(Relaxed) >= goal);
            Ok(())
        })
        .await
    }
}

/// Cases: WSM-05.
#[test]
fn swaps_under_load_fail_no_request() {
    scenario(async |cluster| {
        let (swaps, rate) = (scale("HEADWATER_SWAPS", 12, 100), scale("HEADWATER_RATE", 150, 500));
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        let admin = cluster.api(1);
        let pushed = admin.put_policy("highest-id", prebuilt("highest-id")?).await?.expect(201)?.json()?;
        let highest = pushed["digest"].as_str().context("no digest")?.to_owned();
        let built_in = admin.cluster().await?["policy"]["digest"].as_str().context("no digest")?.to_owned();
        routed_by(cluster, &built_in).await?;
        let digests = [highest, built_in];

        let seen = Arc::new(Seen::default());
        let clients = (rate / RATE_PER_CLIENT).max(24);
        let pace = Duration::from_secs(clients) / u32::try_from(rate)?;
        let workers: Vec<_> = (0..clients)
            .map(|lane| {
                let (seen, base) = (seen.clone(), client_url(1 + lane % 3));
                let client = cluster.client();
                tokio::spawn(async move { seen.work(&client, &base, lane, pace).await })
            })
            .collect();
        let turns = AtomicU64::new(0);
        let admins = NODES.map(|node| cluster.api(node));
        let take_turns = async {
            let mut last = 0;
            for turn in 0..swaps {
                let policy = &digests[usize::try_from(turn % 2)?];
                let index = eventually("an activation", || async {
                    let is_first_restarting = seen.restarting() == Some(client_url(1));
                    let admin = &admins[usize::from(is_first_restarting)];
                    admin.activate(policy).await?["activated_index"].as_u64().context("no index")
                })
                .await?;
                ensure!(index > last, "activated at {index} after {last}");
                last = index;
                turns.fetch_add(1, Relaxed);
                seen.progress(rate / 2).await?;
            }
            anyhow::Ok(())
        };
        let half_way = async {
            let reached = |turn| {
                let turns = &turns;
                wait_until("the next swaps", Duration::from_secs(600), move || async move {
                    ensure!(turns.load(Relaxed) >= turn);
                    Ok(())
                })
            };
            reached(swaps / 2).await?;
            let leader = admin.cluster().await?["leader"].as_u64().context("no leader")?;
            *seen.restarting.lock().unwrap() = Some(client_url(leader));
            cluster.stop(leader).await;
            cluster.restart(leader).await?;
            eventually("a leader and a policy on every node", || async {
                for node in cluster.running() {
                    let view = cluster.api(node).cluster().await?;
                    let routes = view["policy"]["routing"].as_str().context("no policy")?;
                    ensure!(view["leader"].is_u64() && !routes.starts_with("000000000000"), "{view}");
                }
                Ok(())
            })
            .await?;
            *seen.restarting.lock().unwrap() = None;
            reached(swaps * 3 / 4).await?;
            let drained = 1 + leader % 3;
            admin.set_node(drained, &json!({ "draining": true })).await?;
            eventually("a node without streams", || async {
                let node = admin.node(drained).await?;
                ensure!(node["drain"]["done"] == true, "{node}");
                Ok(())
            })
            .await?;
            admin.set_node(drained, &json!({ "draining": false })).await?;
            anyhow::Ok(())
        };
        tokio::try_join!(take_turns, half_way)?;
        // Concurrent activations of different policies. Those that lose get 409.
        let all_at_once = (0..swaps).map(|turn| {
            let (admin, policy) = (cluster.api(1 + turn % 3), &digests[usize::from(turn % 2 == 0)]);
            async move {
                admin.post("/admin/policies/activate", &json!({ "digest": policy, "check": false })).await
            }
        });
        for response in join_all(all_at_once).await {
            let response = response?;
            ensure!(matches!(response.status.as_u16(), 200 | 409), "{}", response.describe());
        }
        seen.progress(rate / 2).await?;
        seen.stop.store(true, Relaxed);
        for worker in workers {
            worker.await?;
        }

        let placed = seen.placed.lock().unwrap().clone();
        let failed = seen.failed.lock().unwrap().clone();
        ensure!(failed.is_empty(), "{} requests failed: {:#?}", failed.len(), &failed[..failed.len().min(9)]);
        let named = seen.policies.lock().unwrap().clone();
        let both: BTreeSet<String> = digests.iter().map(|digest| digest[..12].to_owned()).collect();
        ensure!(named == both, "redirected by {named:?}");
        ensure!(
            placed.into_keys().collect::<BTreeSet<_>>() == both,
            "not every stream was placed by one of them"
        );
        for id in cluster.running() {
            ensure!(fallbacks(cluster, id).await? == 0, "node {id} fell back to the native rule");
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: WSM-04.
#[test]
fn restarted_and_new_nodes_place_identically() {
    scenario(async |cluster| {
        // Node 2 takes snapshots only for replaced policies, so it replays every decision of the active one.
        keep_normal_cache(cluster, 2);
        start_with(cluster, 3, |config| {
            config.cluster.snapshot_every = if config.node.node_id == 2 { 1_000_000 } else { 100 }
        })
        .await?;
        let names = ["least-loaded", "tenant-shuffle", "rendezvous"];
        for (turn, name) in names.into_iter().enumerate() {
            activate(cluster, name, prebuilt(name)?.to_vec()).await?;
            for number in 0..20 {
                let through = 1 + number % 3;
                placed_stream(cluster, through, &format!("/{name}-{number}/{turn}")).await?;
            }
            // The node replays decisions of earlier policies, starting from a different snapshot than the others.
            let restarted = 1 + u64::try_from(turn)? % 3;
            cluster.kill(restarted);
            cluster.restart(restarted).await?;
            cluster.assert_converged().await;
            let again = cluster.api(restarted).metric("headwater_policy_placements_total").await?;
            ensure!(restarted != 2 || again >= 20.0, "the node ran the policies {again} times");
        }
        cluster.restart(4).await?;
        for number in 0..8 {
            placed_stream(cluster, 1 + number % 4, &format!("/after/{number}")).await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
