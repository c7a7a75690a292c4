//! Workloads for the `locality` policy with the default settings of automatic rebalancing. They run on three real
//! or simulated nodes, and fail if an append does.

use crate::{Admin, Client, eventually, prebuilt};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use futures_util::{TryStreamExt, stream};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, interval_at, sleep};

/// Longer than a move takes to settle.
const QUIET: Duration = Duration::from_secs(35);

/// A cluster of three nodes.
pub struct Locality {
    /// Sends the appends.
    pub client: Client,
    /// The admin API of a node.
    pub admin: Admin,
    /// The client URLs of nodes 1 to 3.
    pub urls: [String; 3],
    /// How long the streams may take to reach their nodes.
    pub limit: Duration,
}

struct Stream {
    name: String,
    /// The node that the writer connects to.
    via: u64,
    /// Appends per second.
    rate: f64,
}

impl Locality {
    /// Sixty streams reach their writers, and again after a drain. Then nothing moves.
    pub async fn follow_writers(&self, rate: f64) -> Result<()> {
        let streams = self.start(60, |number| (number % 3 + 1, rate)).await?;
        let local = |owners: &[u64]| {
            let local = streams.iter().zip(owners).filter(|(stream, owner)| stream.via == **owner).count();
            (local >= 54, format!("{local} of 60 streams are on their writer's node"))
        };
        let check = async {
            self.wait_for("activation", &streams, local).await?;
            self.admin.set_node(3, &json!({ "draining": true })).await?;
            self.wait_for("drain", &streams, |owners| (!owners.contains(&3), local(owners).1)).await?;
            self.admin.set_node(3, &json!({ "draining": false })).await?;
            self.wait_for("undrain", &streams, local).await?;
            self.expect_no_moves(&streams, local).await
        };
        self.write_during(&streams, |stream, _| stream.via, check).await
    }

    /// Of 150 streams at Zipf rates, node 1 has the 50 busiest and all writers. The load evens out.
    pub async fn spread_skewed_load(&self, busiest: f64) -> Result<()> {
        let streams = self.start(150, |number| (1, busiest / (number + 1) as f64)).await?;
        let total: f64 = streams.iter().map(|stream| stream.rate).sum();
        let even = |owners: &[u64]| {
            let mut loads = [0.0; 3];
            for (stream, owner) in streams.iter().zip(owners) {
                loads[*owner as usize - 1] += stream.rate * 300.0 / total;
            }
            (
                loads.iter().all(|load| *load <= 115.0),
                format!("the nodes have {loads:.0?} % of the mean load"),
            )
        };
        self.write_during(&streams, |stream, _| stream.via, self.wait_for("activation", &streams, even)).await
    }

    /// Writers switch between their stream's owner and another node every 2 to 20 s. Nothing moves.
    pub async fn alternate(&self, rate: f64) -> Result<()> {
        let streams = self.start(30, |number| (number / 10 + 1, rate)).await?;
        let via = |stream: &Stream, elapsed: Duration| {
            let turn = [2, 10, 20][stream.via as usize - 1];
            (stream.via - 1 + elapsed.as_secs() / turn % 2) % 3 + 1
        };
        let check = async {
            let before = self.placement(&streams).await?;
            sleep(QUIET * 3).await;
            ensure!(self.placement(&streams).await? == before, "streams moved");
            println!("alternating writers moved nothing in {:?}", QUIET * 3);
            Ok(())
        };
        self.write_during(&streams, via, check).await
    }

    /// Opens streams under the default policy and activates `locality`. `writer` gives each stream's node and rate.
    /// Streams are numbered in the order of their owners.
    async fn start(&self, count: u64, writer: impl Fn(u64) -> (u64, f64)) -> Result<Vec<Stream>> {
        let urls: Vec<_> = (0..count).map(|number| format!("{}/s/{number}", self.urls[0])).collect();
        for batch in urls.chunks(30) {
            try_join_all(batch.iter().map(|url| self.client.create(url))).await?;
            try_join_all(batch.iter().map(|url| self.client.append(url, "x"))).await?;
        }
        self.admin.put_policy("locality", prebuilt("locality")?).await?.expect(201)?;
        eventually("the activation", || self.admin.activate("locality")).await?;
        self.admin.post("/admin/rebalance/auto", &json!({ "enabled": true })).await?.expect(200)?;
        let mut listed = self.admin.streams("/s/").await?;
        listed.sort_by_key(|stream| stream["owner"].as_u64());
        let streams = listed.iter().zip((0..).map(writer));
        streams
            .map(|(it, (via, rate))| {
                Ok(Stream { name: it["name"].as_str().context("no name")?.into(), via, rate })
            })
            .collect()
    }

    /// Appends at fixed rates, whatever the latency, until `check` ends.
    async fn write_during(
        &self,
        streams: &[Stream],
        via: impl Fn(&Stream, Duration) -> u64,
        check: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let (began, via) = (Instant::now(), &via);
        let writers =
            streams.iter().enumerate().map(|(number, stream)| {
                let period = Duration::from_secs_f64(1.0 / stream.rate);
                let timer = interval_at(began + period.mul_f64((number as f64 * 0.618).fract()), period);
                let ticks = stream::unfold(timer, |mut timer| async move {
                    Some((anyhow::Ok(timer.tick().await), timer))
                });
                ticks.try_for_each_concurrent(None, move |at| async move {
                    let url = format!("{}{}", self.urls[via(stream, at - began) as usize - 1], stream.name);
                    self.client.append_once(url, "x").await.map(drop)
                })
            });
        tokio::select! {
            biased;
            result = try_join_all(writers) => result.map(drop),
            result = check => result,
        }
    }

    /// The owner and epoch of each stream.
    async fn placement(&self, streams: &[Stream]) -> Result<Vec<(u64, u64)>> {
        let listed = self.admin.streams("/s/").await?;
        let by_name: BTreeMap<_, _> = listed.iter().map(|it| (it["name"].as_str(), it)).collect();
        let find = |stream: &Stream| {
            let listed = by_name.get(&Some(stream.name.as_str()))?;
            listed["owner"].as_u64().zip(listed["epoch"].as_u64())
        };
        streams.iter().map(|it| find(it).with_context(|| format!("{} has no owner", it.name))).collect()
    }

    /// Waits until `goal` accepts the owners. It also describes them.
    async fn wait_for(
        &self,
        event: &str,
        streams: &[Stream],
        goal: impl Fn(&[u64]) -> (bool, String),
    ) -> Result<()> {
        let began = Instant::now();
        loop {
            let owners: Vec<_> = self.placement(streams).await?.into_iter().map(|(owner, _)| owner).collect();
            let ((is_reached, state), elapsed) = (goal(&owners), began.elapsed());
            ensure!(elapsed <= self.limit, "{elapsed:.0?} after the {event}, {state}");
            if is_reached {
                println!("{elapsed:.0?} after the {event}, {state}");
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Waits until nothing moves. Only streams that had not reached their writers may move until then.
    async fn expect_no_moves(
        &self,
        streams: &[Stream],
        describe: impl Fn(&[u64]) -> (bool, String),
    ) -> Result<()> {
        eventually("the planned transfers", || async {
            let balance = self.admin.get("/admin/balance").await?.json()?;
            ensure!(balance["pending"] == 0, "{balance}");
            Ok(())
        })
        .await?;
        sleep(Duration::from_secs(2)).await;
        let mut before = self.placement(streams).await?;
        loop {
            sleep(QUIET).await;
            let after = self.placement(streams).await?;
            if after == before {
                break;
            }
            for (stream, (old, new)) in streams.iter().zip(before.iter().zip(&after)) {
                let is_arrival = new.0 == stream.via && new.1 == old.1 + 1;
                ensure!(old == new || is_arrival, "{} moved from {old:?} to {new:?}", stream.name);
            }
            println!("more streams reached their writers");
            before = after;
        }
        let owners: Vec<_> = before.into_iter().map(|(owner, _)| owner).collect();
        println!("nothing moved for {QUIET:?}, and {}", describe(&owners).1);
        Ok(())
    }
}
