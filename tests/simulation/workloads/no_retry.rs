//! The no-retry workload: clients that never retry write through one node, while the other nodes fail.
//!
//! A pipelining producer must get 200 for every append. A plain append may end with an unknown outcome if the owner
//! crashes. Nothing may be stored twice.

use super::chaos::{Options, Report, report_of, set_evict_after};
use crate::harness::{Cluster, NODES, NodeFault, machine, sleep_ms, until, url};
use anyhow::{Result, ensure};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_harness::chaos::Random;
use headwater_harness::{Client, eventually};
use headwater_node_server::config::Routing;
use http::Method;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;
use tokio::time::sleep;

const STREAM: &str = "/s";
/// As in the official producers.
const IN_FLIGHT: usize = 5;
const PAUSE: Duration = Duration::from_millis(25);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Vanish,
    Stop,
    Transfer,
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |mut cluster| {
        let mut random = Random::new(seed);
        let entry = 1 + random.below(3);
        start(seed, &mut cluster, &mut random).await;
        let writers = Writers::new(cluster.client(), url(entry, STREAM));
        writers.client.create(&writers.url).await?;
        let faults = async {
            let mut faults = [Fault::Kill, Fault::Stop, Fault::Vanish, Fault::Transfer];
            faults.rotate_left(random.below(4) as usize);
            for fault in faults {
                round(&mut cluster, &mut random, fault, entry, &writers).await?;
            }
            writers.is_done.set(true);
            Ok(())
        };
        tokio::try_join!(biased; faults, writers.produce(), writers.append())?;
        ensure!(cluster.hits(entry, "http.resend") > 0, "nothing was sent again");
        writers.verify().await
    })
}

async fn start(seed: u64, cluster: &mut Cluster, random: &mut Random) {
    cluster.configure(move |config| {
        config.client.routing = Routing::Forward;
        set_evict_after(seed, config, 2);
    });
    cluster.max_store_latency_ms = 5 + random.below(25);
    cluster.bootstrap(3).await;
    for from in NODES {
        for to in NODES.into_iter().filter(|to| *to != from) {
            cluster.world.delay(&machine(from), &machine(to), Duration::from_millis(1 + random.below(10)));
        }
    }
}

/// Injects a fault on the stream's owner, which is not the clients' node, and repairs it.
async fn round(
    cluster: &mut Cluster,
    random: &mut Random,
    fault: Fault,
    entry: u64,
    writers: &Writers,
) -> Result<()> {
    let owner = 1 + (entry + random.below(2)) % 3;
    writers.progress().await;
    transfer(cluster, entry, owner).await?;
    writers.progress().await;
    sleep_ms(random.below(50)).await;
    println!("{fault:?} node={owner}");
    cluster.world.record(format_args!("fault {fault:?} node={owner}"), &[]);
    writers.owner_crashes.set(matches!(fault, Fault::Kill | Fault::Vanish));
    match fault {
        Fault::Kill | Fault::Stop => {
            if fault == Fault::Kill {
                cluster.kill(owner);
            } else {
                cluster.stop(owner).await;
            }
            sleep_ms(random.below(2_000)).await;
            cluster.try_start(cluster.config(owner)).await?;
        }
        Fault::Vanish => {
            let _active = cluster.inject(NodeFault::Vanished, owner);
            until(|| cluster.owner(entry, STREAM).is_some_and(|node| node != owner)).await;
        }
        Fault::Transfer => transfer(cluster, entry, 1 + owner % 3).await?,
    }
    writers.progress().await;
    writers.owner_crashes.set(false);
    cluster.wait_until_serving(owner).await;
    Ok(())
}

/// Repeats the request, because a node that has just returned may not take streams yet.
async fn transfer(cluster: &Cluster, via: u64, to: u64) -> Result<()> {
    eventually("the transfer", || async {
        if cluster.owner(via, STREAM) == Some(to) {
            return Ok(());
        }
        let request = format!(r#"{{"stream":"{STREAM}","to":{to}}}"#);
        let response = cluster.admin(via, Method::POST, "/admin/transfer", &request).await;
        sleep_ms(300).await;
        anyhow::bail!("{response:?}")
    })
    .await
}

/// A producer that writes `0,1,2,`, and a plain writer that writes `p0,p1,p2,`.
struct Writers {
    client: Client,
    url: String,
    is_done: Cell<bool>,
    owner_crashes: Cell<bool>,
    produced: Cell<u64>,
    acknowledged: RefCell<Vec<u64>>,
}

impl Writers {
    fn new(client: Client, url: String) -> Writers {
        let (is_done, owner_crashes) = (Cell::new(false), Cell::new(false));
        Writers {
            client,
            url,
            is_done,
            owner_crashes,
            produced: Cell::new(0),
            acknowledged: RefCell::default(),
        }
    }

    async fn progress(&self) {
        let (produced, appended) = (self.produced.get(), self.acknowledged.borrow().len());
        until(|| {
            self.produced.get() > produced + IN_FLIGHT as u64
                && self.acknowledged.borrow().len() > appended + 1
        })
        .await;
    }

    async fn produce(&self) -> Result<()> {
        let send = async |seq: u64| {
            // Too large for a batch.
            let width = if seq.is_multiple_of(7) { 17_000 } else { 0 };
            let request = self.client.post(&self.url).content_type("application/octet-stream");
            let request = request.header("producer-id", "p").header("producer-epoch", "0");
            let request = request.header("producer-seq", &seq.to_string()).body(format!("{seq:width$},"));
            request.send().await?.expect(200)?;
            self.produced.set(self.produced.get() + 1);
            Ok(())
        };
        let numbers = stream::iter(0..).take_while(|_| ready(!self.is_done.get()));
        let paced = numbers.then(async |seq| {
            sleep(PAUSE).await;
            seq
        });
        paced.map(send).buffered(IN_FLIGHT).try_collect().await
    }

    async fn append(&self) -> Result<()> {
        for number in (0..).take_while(|_| !self.is_done.get()) {
            let request = self.client.post(&self.url).content_type("application/octet-stream");
            let response = request.body(format!("p{number},")).send().await?;
            if response.status == 204 {
                self.acknowledged.borrow_mut().push(number);
            } else {
                let is_unknown = response.status == 502 || response.text().contains("outcome-unknown");
                ensure!(is_unknown && self.owner_crashes.get(), "plain append: {}", response.describe());
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn verify(&self) -> Result<()> {
        let content = String::from_utf8(self.client.read_all(&self.url).await?.into())?;
        let (mut produced, mut plain) = (Vec::new(), BTreeSet::new());
        for record in content.split_terminator(',') {
            match record.strip_prefix('p') {
                Some(number) => ensure!(plain.insert(number.parse::<u64>()?), "{record} is stored twice"),
                None => produced.push(record.trim().parse::<u64>()?),
            }
        }
        ensure!(produced.iter().copied().eq(0..self.produced.get()), "the producer stored {produced:?}");
        let lost = self.acknowledged.borrow().iter().copied().find(|number| !plain.contains(number));
        ensure!(lost.is_none(), "plain append {lost:?} is lost");
        Ok(())
    }
}
