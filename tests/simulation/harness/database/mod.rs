//! A database with an asynchronous replica. Its primary can fall silent, and the replica can be promoted.

mod connection;

use super::remote_store::RemoteStore;
use bytes::Bytes;
use connection::Connection;
use headwater_node_env::Env;
use headwater_node_store::{Server, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// What the replica lacks when it is promoted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Lag {
    /// The last so many commits.
    Commits(usize),
    /// The commits of this time before the primary fell silent.
    Time(Duration),
}

/// What becomes of the statements that wait for a silent primary, once the replica is promoted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Held {
    /// Their connections are reset.
    Reset,
    /// Their connections stay open, until their process reaches the new server and closes them.
    Stuck,
    /// A pooler sends them to the new server.
    Forwarded,
}

/// One transaction. A row without contents is deleted.
struct Commit {
    time: Instant,
    rows: Vec<(String, Option<Bytes>)>,
}

struct State {
    /// Each promotion raises it.
    timeline: u32,
    rows: BTreeMap<String, Bytes>,
    log: Vec<Commit>,
    silent_since: Option<Instant>,
    /// The primary falls silent at the next statement whose name contains this.
    trigger: Option<&'static str>,
    held: Held,
}

impl State {
    fn server(&self) -> Server {
        Server { started: self.timeline.into(), timeline: Some((1, self.timeline)) }
    }

    fn commit(&mut self, commit: Commit) {
        for (key, contents) in &commit.rows {
            match contents {
                Some(contents) => self.rows.insert(key.clone(), contents.clone()),
                None => self.rows.remove(key),
            };
        }
        self.log.push(commit);
    }
}

/// The servers of a database. Cheap to clone.
#[derive(Clone)]
pub struct Database(watch::Sender<State>);

impl Database {
    pub fn new() -> Database {
        Database(watch::Sender::new(State {
            timeline: 1,
            rows: BTreeMap::new(),
            log: Vec::new(),
            silent_since: None,
            trigger: None,
            held: Held::Reset,
        }))
    }

    /// Connects a process, over a link like `remote`.
    pub(super) fn open(&self, remote: RemoteStore, env: &Env) -> Store {
        Store::from_database(Arc::new(Connection::new(self.clone(), remote)), env.clone())
    }

    /// The number of commits on the primary.
    pub fn position(&self) -> usize {
        self.0.borrow().log.len()
    }

    /// The keys that the primary has inserted after its first `commits`.
    pub fn inserted_after(&self, commits: usize) -> Vec<String> {
        let state = self.0.borrow();
        let rows = state.log[commits..].iter().flat_map(|commit| &commit.rows);
        rows.filter(|(_, contents)| contents.is_some()).map(|(key, _)| key.clone()).collect()
    }

    /// The number of promotions so far.
    pub fn promotions(&self) -> u32 {
        self.0.borrow().timeline - 1
    }

    /// Makes the primary fall silent instead of running the next statement whose name contains `trigger`, or at the
    /// end of `patience`. A name is `insert`, `delete`, `select` or `list`, a space and a key. Returns whether such a
    /// statement has arrived.
    pub async fn fall_silent(&self, trigger: &'static str, patience: Duration) -> bool {
        self.0.send_modify(|state| state.trigger = Some(trigger));
        let mut states = self.0.subscribe();
        let silence = states.wait_for(|state| state.silent_since.is_some());
        let is_triggered = tokio::time::timeout(patience, silence).await.is_ok();

        self.0.send_modify(|state| {
            state.trigger = None;
            state.silent_since.get_or_insert_with(Instant::now);
        });
        is_triggered
    }

    /// The number of commits that a replica has of a silent primary.
    pub fn replicated(&self, lag: Lag) -> usize {
        let state = self.0.borrow();
        let silent_since = state.silent_since.expect("the primary is silent");
        match lag {
            Lag::Commits(count) => state.log.len().saturating_sub(count),
            Lag::Time(lag) => state.log.partition_point(|commit| commit.time + lag <= silent_since),
        }
    }

    /// Replaces the primary with a replica that has its first `commits`.
    pub fn promote(&self, commits: usize, held: Held) {
        self.0.send_modify(|state| {
            state.log.truncate(commits);
            state.rows.clear();
            for commit in std::mem::take(&mut state.log) {
                state.commit(commit);
            }

            state.timeline += 1;
            state.silent_since = None;
            state.held = held;
        });
    }
}
