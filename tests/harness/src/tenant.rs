//! A tenant that keeps filling its quota, deleting its stream and purging it, during faults.
//!
//! Its bytes share objects with those of other clients, so each purge rewrites data that their checks cover.

use crate::{Admin, Client, Response, wait_until};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const RECORD_BYTES: usize = 100;
const QUOTA_RECORDS: usize = 3;
/// Each node may use up the quota once while there is no quorum, and again after each failover.
const MAX_RECORDS: usize = 20 * QUOTA_RECORDS;
/// Longer than any fault, and than a backup that holds a purge up.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A running tenant.
pub struct Tenant {
    stop: watch::Sender<bool>,
    task: JoinHandle<Result<Purges>>,
}

/// The totals of a tenant's purges.
#[derive(Debug, Default)]
pub struct Purges {
    /// How many finished.
    pub finished: u64,
    /// The bytes of other streams that they copied.
    pub copied_bytes: u64,
}

struct Worker {
    client: Client,
    bases: Vec<String>,
    admins: Vec<Admin>,
    prefix: String,
    /// Selects the node. Each failure advances it.
    turn: AtomicUsize,
}

impl Tenant {
    /// Starts a tenant below `root`, which gets a quota that is never reached. It rests for `pause` after each purge.
    pub async fn start(
        client: &Client,
        bases: Vec<String>,
        admins: Vec<Admin>,
        root: &str,
        pause: Duration,
    ) -> Result<Tenant> {
        let prefix = format!("{root}tenant/");
        for quota in [
            json!({ "prefix": root, "bytes": 1_u64 << 40, "live_readers": 1_000 }),
            json!({ "prefix": prefix, "streams": 1, "bytes": QUOTA_RECORDS * RECORD_BYTES }),
        ] {
            admins[0].post("/admin/quotas", &quota).await?.expect(200)?;
        }
        let worker = Worker { client: client.clone(), bases, admins, prefix, turn: AtomicUsize::new(0) };
        let (stop, mut stopped) = watch::channel(false);
        let task = tokio::spawn(async move {
            let mut purges = Purges::default();
            loop {
                worker.fill_and_delete(purges.finished).await?;
                purges.copied_bytes += worker.purge().await?;
                purges.finished += 1;
                if timeout(pause, stopped.wait_for(|stop| *stop)).await.is_ok() {
                    return Ok(purges);
                }
            }
        });
        Ok(Tenant { stop, task })
    }

    /// Waits for the end of the current purge, and returns the first violation if there was one.
    pub async fn finish(self) -> Result<Purges> {
        self.stop.send_replace(true);
        self.task.await?.context("the tenant failed")
    }
}

fn is_refusal(response: &Response) -> bool {
    !response.status.is_success() && response.text().contains("quota-exceeded")
}

impl Worker {
    async fn fill_and_delete(&self, round: u64) -> Result<()> {
        let name = format!("{}{round}", self.prefix);
        let created = self.send("PUT", &name, &[], "").await?;
        ensure!(created.status.is_success(), "the quota has room, but {}", created.describe());
        let mut stored = String::new();
        let start = Instant::now();
        let refused = loop {
            let count = stored.len() / RECORD_BYTES;
            ensure!(count < MAX_RECORDS, "the quota admitted {} bytes", stored.len());
            let record = format!("{count:RECORD_BYTES$}");
            let seq = count.to_string();
            let headers = [("producer-id", "tenant"), ("producer-epoch", "0"), ("producer-seq", &seq)];
            let response = self.send("POST", &name, &headers, &record).await?;
            if response.status.is_success() {
                stored += &record;
                continue;
            }
            ensure!(is_refusal(&response), "an append returned {}", response.describe());
            if count >= QUOTA_RECORDS {
                break record;
            }
            // The owner may still count the previous stream.
            ensure!(start.elapsed() < TIMEOUT, "the quota has room, but {}", response.describe());
            sleep(POLL_INTERVAL).await;
        };
        let second = self.send("PUT", &format!("{}second", self.prefix), &[], "").await?;
        ensure!(is_refusal(&second), "the quota is full, but {}", second.describe());
        let found = self.send("GET", &name, &[], "").await?.expect(200)?.text();
        // An attempt that failed may have arrived after the one that was refused.
        let is_intact =
            found == stored || (self.turn.load(Relaxed) > 0 && found == stored.clone() + &refused);
        ensure!(is_intact, "{name} has {found:?}, expected {stored:?}");
        let deleted = self.send("DELETE", &name, &[], "").await?;
        ensure!(matches!(deleted.status.as_u16(), 204 | 404), "{}", deleted.describe());
        Ok(())
    }

    /// Repeats a request on one node after another, until its result is not a temporary error.
    async fn send(&self, method: &str, name: &str, headers: &[(&str, &str)], body: &str) -> Result<Response> {
        wait_until(&format!("{method} {name}"), TIMEOUT, || async {
            let base = &self.bases[self.turn.load(Relaxed) % self.bases.len()];
            let request = self.client.request(method, format!("{base}{name}")).content_type("text/plain");
            let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            let response = request.body(body.to_owned()).follow().await.and_then(|response| {
                ensure!(!matches!(response.status.as_u16(), 502..=504), "{}", response.describe());
                Ok(response)
            });
            self.turn.fetch_add(usize::from(response.is_err()), Relaxed);
            response
        })
        .await
    }

    /// Polls like `headwater purge --wait`, and returns the copied bytes.
    async fn purge(&self) -> Result<u64> {
        let start = Instant::now();
        let mut request = json!({});
        loop {
            let admin = &self.admins[self.turn.load(Relaxed) % self.admins.len()];
            let status = admin.post("/admin/purge", &request).await.and_then(|it| it.expect(200)?.json());
            match &status {
                Ok(status) if status["step"] == "done" => {
                    return Ok(status["copied_bytes"].as_u64().unwrap_or(0));
                }
                Ok(status) => request = json!({ "index": status["index"] }),
                Err(_) => _ = self.turn.fetch_add(1, Relaxed),
            }
            ensure!(start.elapsed() < TIMEOUT, "the purge did not finish: {status:?}");
            sleep(POLL_INTERVAL).await;
        }
    }
}
