//! Two policies alternate under load, through an election, a restart and a drain.

use super::hostile_policy::{activate, fallbacks, routed_by};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use headwater_harness::node::Settings;
use headwater_harness::{
    Client, Cluster, Response, eventually, placed_stream, prebuilt, run, scale, wait_until,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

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
    excused: AtomicU64,
    failed: Mutex<Vec<String>>,
    /// The policies that redirects name.
    policies: Mutex<BTreeSet<String>>,
    /// The number of placed streams, by the policy that the response names.
    placed: Mutex<BTreeMap<String, u64>>,
    /// How long each request took, with its redirects, in microseconds.
    took: Mutex<Vec<u128>>,
    stop: AtomicBool,
}

impl Seen {
    /// Sends a request and follows redirects. On failure, records it and returns `None`.
    async fn request(&self, client: &Client, method: &str, url: &str) -> Option<Response> {
        let (before, mut last_url) = (self.restarting(), url.to_owned());
        let began = Instant::now();
        let response = self.follow(client, method, &mut last_url).await;
        match response {
            Ok(response) => {
                self.took.lock().expect("not poisoned").push(began.elapsed().as_micros());
                self.requests.fetch_add(1, Relaxed);
                Some(response)
            }
            Err(_) if before.or(self.restarting()).is_some_and(|node| last_url.starts_with(&node)) => {
                self.excused.fetch_add(1, Relaxed);
                None
            }
            Err(why) => {
                self.failed
                    .lock()
                    .expect("not poisoned")
                    .push(format!("{method} {url} at {last_url}: {why:#}"));
                None
            }
        }
    }

    fn restarting(&self) -> Option<String> {
        self.restarting.lock().expect("not poisoned").clone()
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
                    *self.placed.lock().expect("not poisoned").entry(chose).or_default() += 1;
                }
                return Ok(response);
            }
            let policy = response.header("headwater-policy").context("the redirect names no policy")?;
            // A node that has just started uses the native rule until it has compiled the policies.
            if self.restarting().is_none() {
                self.policies.lock().expect("not poisoned").insert(policy.to_owned());
            }
            *url = response.header("location").context("no location")?.to_owned();
        }
        bail!("too many redirects")
    }

    /// Creates, uses and deletes streams at a steady rate.
    async fn work(&self, base: &str, lane: u64, pace: Duration) {
        let client = Client::new();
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
                if self.request(&client, method, &url).await.is_none() {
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

async fn memory(cluster: &Cluster) -> Result<BTreeMap<u64, f64>> {
    let mut memory = BTreeMap::new();
    for node in cluster.running() {
        memory.insert(node.id(), node.admin().metric("process_resident_memory_bytes").await?);
    }
    Ok(memory)
}

/// Cases: WSM-05.
#[test]
fn swaps_under_load_fail_no_request() {
    run(async {
        let (swaps, rate) = (scale("HEADWATER_SWAPS", 12, 100), scale("HEADWATER_RATE", 150, 2_000));
        let cluster = headwater_harness::cluster!().start().await?;
        let admin = cluster.node(1).admin();
        let pushed = admin.put_policy("highest-id", prebuilt("highest-id")?).await?.expect(201)?.json()?;
        let highest = pushed["digest"].as_str().context("no digest")?.to_owned();
        let built_in = admin.cluster().await?["policy"]["digest"].as_str().context("no digest")?.to_owned();
        routed_by(&cluster, &built_in).await?;
        let digests = [highest, built_in];

        let seen = Arc::new(Seen::default());
        let began = Instant::now();
        let clients = (rate / RATE_PER_CLIENT).max(24);
        let pace = Duration::from_secs(clients) / u32::try_from(rate)?;
        let workers: Vec<_> = (0..clients)
            .map(|lane| {
                let (seen, base) = (seen.clone(), cluster.node(1 + lane % 3).base());
                tokio::spawn(async move { seen.work(&base, lane, pace).await })
            })
            .collect();
        let turns = AtomicU64::new(0);
        let take_turns = async {
            let mut last = 0;
            for turn in 0..swaps {
                let policy = &digests[usize::try_from(turn % 2)?];
                let index = eventually("an activation", || async {
                    let node = cluster.running().next().context("no node is running")?;
                    node.admin().activate(policy).await?["activated_index"].as_u64().context("no index")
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
            reached(swaps / 4).await?;
            let before = memory(&cluster).await?;
            reached(swaps / 2).await?;
            let leader = admin.cluster().await?["leader"].as_u64().context("no leader")?;
            *seen.restarting.lock().expect("not poisoned") = Some(cluster.node(leader).base());
            cluster.node(leader).terminate().await?;
            cluster.node(leader).start().await?;
            eventually("a leader and a policy on every node", || async {
                for node in cluster.running() {
                    let view = node.admin().cluster().await?;
                    let routes = view["policy"]["routing"].as_str().context("no policy")?;
                    ensure!(view["leader"].is_u64() && !routes.starts_with("000000000000"), "{view}");
                }
                Ok(())
            })
            .await?;
            *seen.restarting.lock().expect("not poisoned") = None;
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
            anyhow::Ok((leader, before))
        };
        let ((), (restarted, before)) = tokio::try_join!(take_turns, half_way)?;
        // Concurrent activations of different policies. Those that lose get 409.
        let all_at_once = (0..swaps).map(|turn| {
            let (admin, policy) = (cluster.node(1 + turn % 3).admin(), &digests[usize::from(turn % 2 == 0)]);
            async move { admin.post("/admin/policies/activate", &json!({ "digest": policy })).await }
        });
        for response in join_all(all_at_once).await {
            let response = response?;
            ensure!(matches!(response.status.as_u16(), 200 | 409), "{}", response.describe());
        }
        seen.progress(rate / 2).await?;
        let (requests, took) = (seen.requests.load(Relaxed), began.elapsed());
        let after = memory(&cluster).await?;
        seen.stop.store(true, Relaxed);
        for worker in workers {
            worker.await?;
        }

        let mut each = seen.took.lock().expect("not poisoned").clone();
        each.sort_unstable();
        let placed = seen.placed.lock().expect("not poisoned").clone();
        println!(
            "{requests} requests in {took:.1?}, {:.0} a second of {rate}, half of them within {} µs, 99 % within {} µs; \
             {swaps} activations in turn and {swaps} at once; placed by {placed:?}; node {restarted} led and was \
             restarted, {} requests to it failed meanwhile; memory before {before:?}, after {after:?}",
            requests as f64 / took.as_secs_f64(),
            each[each.len() / 2],
            each[each.len() * 99 / 100],
            seen.excused.load(Relaxed)
        );
        let failed = seen.failed.lock().expect("not poisoned").clone();
        ensure!(failed.is_empty(), "{} requests failed: {:#?}", failed.len(), &failed[..failed.len().min(9)]);
        let named = seen.policies.lock().expect("not poisoned").clone();
        let both: BTreeSet<String> = digests.iter().map(|digest| digest[..12].to_owned()).collect();
        ensure!(named == both, "redirected by {named:?}");
        ensure!(
            placed.into_keys().collect::<BTreeSet<_>>() == both,
            "not every stream was placed by one of them"
        );
        for (node, after) in after.iter().filter(|(node, _)| **node != restarted) {
            let before = before.get(node).context("no earlier measurement")?;
            ensure!(*after < before + f64::from(32 << 20), "node {node} grew from {before} to {after} bytes");
        }
        for id in cluster.ids() {
            ensure!(fallbacks(&cluster, id).await? == 0, "node {id} fell back to the native rule");
        }
        cluster.settled().await.map(|_| ())
    });
}

/// Cases: WSM-04.
#[test]
fn restarted_and_new_nodes_place_identically() {
    run(async {
        // Node 2 takes snapshots only for replaced policies, so it replays every decision of the active one.
        let snapshots = |settings: &mut Settings| {
            let every = if settings.id == 2 { "1000000" } else { "100" };
            settings.args.extend(["--snapshot-every".to_owned(), every.to_owned()]);
        };
        let mut cluster = headwater_harness::cluster!().slow_eviction().each(snapshots).start().await?;
        let names = ["least-loaded", "tenant-shuffle", "rendezvous"];
        for (turn, name) in names.into_iter().enumerate() {
            activate(&cluster, name, prebuilt(name)?.to_vec()).await?;
            for number in 0..20 {
                let through = cluster.node(1 + number % 3);
                placed_stream(&cluster, through, &format!("/{name}-{number}/{turn}")).await?;
            }
            // The node replays decisions of earlier policies, starting from a different snapshot than the others.
            let restarted = cluster.node(1 + u64::try_from(turn)? % 3);
            restarted.restart_hard().await?;
            restarted.wait_ready().await?;
            cluster.same_state().await?;
            let again = restarted.admin().metric("headwater_policy_placements_total").await?;
            ensure!(restarted.id() != 2 || again >= 20.0, "the node ran the policies {again} times");
        }
        cluster.add(4).await?.start().await?;
        for number in 0..8 {
            placed_stream(&cluster, cluster.node(1 + number % 4), &format!("/after/{number}")).await?;
        }
        cluster.settled().await.map(|_| ())
    });
}
