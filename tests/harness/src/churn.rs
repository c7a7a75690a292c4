//! A workload of creates, first appends and deletes, with readers that race them.
//!
//! Every name is used once, by one writer. Whatever a response reveals about a stream must stay true: a
//! stream exists with at least the bytes that were seen until its delete is sent, and a deleted one stays
//! deleted.

mod loss;

use crate::eventually;
use crate::http::{Client, Response, TimedOut};
use crate::node::held;
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

const WRITERS: usize = 3;
/// Attempts of a create or delete, each at a different node.
const ATTEMPTS: usize = 3;

/// What clients know about one stream.
#[derive(Clone, Debug, Default)]
struct Knowledge {
    /// The longest content that was acknowledged or read, once the stream is known to exist.
    content: Option<String>,
    /// All bytes that were sent.
    sent: String,
    delete_sent: bool,
    deleted: bool,
    /// The requests that changed the stream, by method.
    changes: BTreeMap<String, Change>,
}

/// An acknowledged change.
#[derive(Clone, Debug)]
struct Change {
    sent: Instant,
    acknowledged: Instant,
    offset: Option<String>,
}

impl Knowledge {
    /// Records a response that showed `content`, or no stream. `before` is the knowledge at the time of
    /// the request.
    fn observe(&mut self, before: &Knowledge, content: Option<String>) -> Result<(), &'static str> {
        match (content, &before.content) {
            (None, None) => {}
            (None, Some(_)) if self.delete_sent => self.deleted = true,
            (None, Some(_)) => return Err("acknowledged and lost: the stream"),
            (Some(_), _) if before.deleted => return Err("deleted and back"),
            (Some(found), _) if !self.sent.starts_with(&found) => {
                return Err("has bytes that were never written");
            }
            (Some(found), Some(known)) if found.len() < known.len() => {
                return Err("acknowledged and lost: an append");
            }
            (found, _) => self.content = self.content.take().max(found),
        }
        Ok(())
    }
}

/// A running workload.
pub struct Churn {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

struct Shared {
    client: Client,
    bases: Vec<String>,
    pause: Duration,
    stopped: AtomicBool,
    appended: Notify,
    /// The stream that each writer is working on.
    current: Mutex<BTreeMap<usize, String>>,
    streams: Mutex<BTreeMap<String, Knowledge>>,
    violations: Mutex<Vec<String>>,
}

impl Churn {
    /// Starts using names under `prefix` on the nodes at `bases`. Each client pauses between requests.
    pub fn start(client: &Client, bases: Vec<String>, prefix: &str, pause: Duration) -> Churn {
        let shared = Arc::new(Shared {
            client: client.clone(),
            bases,
            pause,
            stopped: AtomicBool::new(false),
            appended: Notify::new(),
            current: Mutex::default(),
            streams: Mutex::default(),
            violations: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            tasks.spawn(shared.clone().write(writer, prefix.to_owned()));
            tasks.spawn(shared.clone().read(writer));
        }
        Churn { shared, tasks }
    }

    /// Waits until this many streams have been created and deleted.
    pub async fn wait_for_deletes(&self, count: usize) -> Result<()> {
        eventually(&format!("{count} deletes"), || async {
            let deleted = held(&self.shared.streams).values().filter(|known| known.deleted).count();
            ensure!(deleted >= count, "{deleted} so far, violations: {:?}", held(&self.shared.violations));
            Ok(())
        })
        .await
    }

    /// Resolves as soon as the next first append to a stream is acknowledged.
    pub async fn next_append(&self) {
        self.shared.appended.notified().await;
    }

    /// Starts no further streams. Requests in flight are still recorded.
    pub fn stop(&self) {
        self.shared.stopped.store(true, Relaxed);
    }

    /// Stops the workload and waits for its last requests.
    pub async fn finish(&mut self) -> Result<()> {
        self.stop();
        while let Some(task) = self.tasks.join_next().await {
            task?;
        }
        Ok(())
    }

    /// Stops the workload and compares the node at `base` with everything that clients saw.
    pub async fn verify(&mut self, base: &str) -> Result<()> {
        self.finish().await?;
        let shared = &self.shared;
        let mut streams = held(&shared.streams).clone();
        streams.retain(|_, known| known.content.is_some());
        for name in streams.keys() {
            eventually(&format!("a read of {name}"), || shared.request("GET", base, name, "")).await?;
        }
        let deleted = streams.values().filter(|known| known.deleted).count();
        println!("churn: {} streams created, {deleted} deleted", streams.len());
        let violations = held(&shared.violations);
        ensure!(violations.is_empty(), "{}", violations.join("\n"));
        Ok(())
    }
}

impl Shared {
    async fn write(self: Arc<Self>, writer: usize, prefix: String) {
        for number in (writer..).take_while(|_| !self.stopped.load(Relaxed)) {
            let name = format!("{prefix}/{writer}/{number}");
            held(&self.current).insert(writer, name.clone());
            // The bits of the number select the steps, so all combinations occur.
            let [delete, append, with_body] = [1, 2, 4].map(|bit| number & bit != 0);
            let body = if with_body { format!("{name} created,") } else { String::new() };
            self.update(&name, |known| known.sent.clone_from(&body));
            // A failed attempt may still apply later, and would then undo a delete.
            if self.attempt("PUT", &name, &body, number, ATTEMPTS).await != Some(0) {
                continue;
            }
            if append {
                let body = format!("{name} appended");
                self.update(&name, |known| known.sent.push_str(&body));
                self.attempt("POST", &name, &body, number + 1, 1).await;
            }
            if delete {
                self.update(&name, |known| known.delete_sent = true);
                self.attempt("DELETE", &name, "", number + 2, ATTEMPTS).await;
            }
        }
    }

    async fn read(self: Arc<Self>, writer: usize) {
        for node in (writer..).take_while(|_| !self.stopped.load(Relaxed)) {
            tokio::time::sleep(self.pause).await;
            let Some(name) = held(&self.current).get(&writer).cloned() else { continue };
            self.attempt("GET", &name, "", node, 1).await;
        }
    }

    /// Returns the number of the attempt that got a definite response.
    async fn attempt(
        &self,
        method: &str,
        name: &str,
        body: &str,
        node: usize,
        limit: usize,
    ) -> Option<usize> {
        for attempt in 0..limit {
            let result =
                self.request(method, &self.bases[(node + attempt) % self.bases.len()], name, body).await;
            tokio::time::sleep(self.pause).await;
            match result {
                Ok(()) => return Some(attempt),
                Err(error) if error.is::<TimedOut>() => held(&self.violations).push(format!("{error:#}")),
                Err(_) => {}
            }
        }
        None
    }

    /// Sends one request and records its response. Fails if the outcome is unknown.
    async fn request(&self, method: &str, base: &str, name: &str, body: &str) -> Result<()> {
        let (before, sent) = (self.update(name, |known| known.clone()), Instant::now());
        let request = self.client.request(method, format!("{base}{name}")).content_type("text/plain");
        let response = request.body(body.to_owned()).follow().await?;
        ensure!(!matches!(response.status.as_u16(), 502..=504), "{}", response.describe());
        if matches!(response.status.as_u16(), 201 | 204) {
            let offset = response.next_offset().map(str::to_owned);
            let change = Change { sent, acknowledged: Instant::now(), offset };
            self.update(name, |known| known.changes.insert(method.to_owned(), change));
            if method == "POST" {
                self.appended.notify_waiters();
            }
        }
        let observed = implied_content(method, &response, &before)
            .and_then(|content| self.update(name, |known| known.observe(&before, content)));
        if let Err(violation) = observed {
            let response = response.describe();
            held(&self.violations)
                .push(format!("{name}: {violation}: {before:?}, then {method}: {response}"));
        }
        Ok(())
    }

    fn update<T>(&self, name: &str, change: impl FnOnce(&mut Knowledge) -> T) -> T {
        change(held(&self.streams).entry(name.to_owned()).or_default())
    }
}

/// The content of the stream according to a response, or `None` if there is no stream.
fn implied_content(
    method: &str,
    response: &Response,
    before: &Knowledge,
) -> Result<Option<String>, &'static str> {
    match (method, response.status.as_u16()) {
        ("GET" | "POST" | "DELETE", 404) | ("DELETE", 204) => Ok(None),
        ("PUT", 200 | 201) | ("POST", 204) => Ok(Some(before.sent.clone())),
        ("GET", 200) if response.up_to_date() => Ok(Some(response.text())),
        // A partial read may end before the known content does.
        ("GET", 200) => Ok(before.content.clone().max(Some(response.text()))),
        _ => Err("unexpected response"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes responses to sequential requests for a stream to which `ab` was sent.
    fn observe(delete_sent: bool, responses: &[Option<&str>]) -> Result<(), &'static str> {
        let mut known = Knowledge { sent: "ab".to_owned(), delete_sent, ..Knowledge::default() };
        responses.iter().try_for_each(|content| known.observe(&known.clone(), content.map(str::to_owned)))
    }

    #[test]
    fn only_the_order_create_append_delete_is_accepted() {
        assert_eq!(observe(true, &[None, Some(""), Some("ab"), None, None]), Ok(()));
        assert_eq!(observe(false, &[Some(""), None]), Err("acknowledged and lost: the stream"));
        assert_eq!(observe(false, &[Some("ab"), Some("a")]), Err("acknowledged and lost: an append"));
        assert_eq!(observe(true, &[Some("a"), None, Some("a")]), Err("deleted and back"));
        assert_eq!(observe(false, &[Some("b")]), Err("has bytes that were never written"));
    }
}
