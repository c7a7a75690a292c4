//! The two objects through which a replaced `--single` process watches its successor. See "Standbys" in
//! `docs/design/auto-restore.md`.
//!
//! Both are overwritten without a condition. They only decide when a restore begins, and the restore does the fencing.

use anyhow::Result;
use bytes::Bytes;
use headwater_node_archive::{Archive, latest_generation};
use headwater_node_metadata::{Epoch, NodeId, Session, State};
use headwater_node_raft::ClusterId;
use headwater_node_store::{Generation, Store, StoreError, layout};
use object_store::path::Path;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const PROBE: &str = "probe";
const ANSWER: &str = "answer";

/// A standby asks whether its successor still runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The nonce with which the standby had registered. That session serves nothing any more.
    pub process: u128,
    /// Makes each probe differ from the last.
    pub round: u64,
    /// Whether only restores have probed, to learn who uses the store. The probe is then no sign of a standby.
    #[serde(default)]
    pub is_from_restore: bool,
    /// The clock of the last waiting process when it probed. Earlier releases do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
}

/// A process promises to answer probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The nonce with which it registers.
    pub process: u128,
    /// The cluster in which it does.
    pub cluster: u128,
    /// The cluster that its restore replaces.
    pub replaces: Option<u128>,
    /// The node's highest epoch before it.
    pub after: Epoch,
}

/// The latest sign of life from a process that has declared itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Who answers.
    pub declaration: Declaration,
    /// Makes each answer differ from the last.
    pub count: u64,
    /// What the process is doing. Release 0.1.4 does not say.
    pub status: Option<Status>,
    /// The last probe that the process has read.
    pub probe: Option<Probe>,
}

/// What the author of an answer is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It does not serve yet, and answers without waiting for a probe.
    Starting,
    /// It answers each probe.
    Serving,
    /// It exits.
    Stopped,
}

fn key(name: &str) -> Path {
    Path::from_iter([layout::STANDBY, name])
}

/// What another release has written counts as absent.
async fn read<T: DeserializeOwned>(store: &Store, name: &str) -> Result<Option<T>, StoreError> {
    let text = store.poll_object(&key(name)).await?;
    Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
}

async fn write(store: &Store, name: &str, value: &impl Serialize) -> Result<(), StoreError> {
    store.overwrite_object(&key(name), encode(value)).await
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("all keys are strings").into()
}

impl Probe {
    /// The probe of a start that does not wait. It keeps what the probe that it replaces says about standbys.
    pub fn replacing(found: Option<Probe>, process: u128) -> Probe {
        Probe {
            process,
            round: 0,
            is_from_restore: found.is_none_or(|found| found.is_from_restore),
            time_ms: found.and_then(|found| found.time_ms),
        }
    }

    /// The latest probe. Like all requests here, this is one attempt.
    pub async fn read(store: &Store) -> Result<Option<Probe>, StoreError> {
        read(store, PROBE).await
    }

    /// Replaces the latest probe.
    pub async fn write(self, store: &Store) -> Result<(), StoreError> {
        write(store, PROBE, &self).await
    }

    /// Deletes the probe of a standby that is gone.
    pub async fn delete(store: &Store) -> Result<(), StoreError> {
        store.on_any_server().delete_objects(&[key(PROBE)]).await
    }
}

impl Answer {
    /// The latest answer.
    pub async fn read(store: &Store) -> Result<Option<Answer>, StoreError> {
        read(store, ANSWER).await
    }

    /// Replaces the latest answer.
    pub async fn write(self, store: &Store) -> Result<(), StoreError> {
        write(store, ANSWER, &self).await
    }
}

/// The highest epoch that a node has used.
pub fn highest_epoch(state: &State, node: NodeId) -> Epoch {
    state.node(node).map_or(Epoch(0), |node| node.highest)
}

impl Declaration {
    /// Whether the process starts a generation, which then has no other process before it.
    fn is_restore(&self) -> bool {
        self.replaces.is_some() || self.after == Epoch(0)
    }
}

/// What the store shows of the last process that has replaced another.
pub struct LatestProcess {
    generation: Generation,
    /// The epoch and the nonce of the node's last session, unless a restore has begun to replace the generation.
    session: Option<(Epoch, Option<u128>)>,
}

impl LatestProcess {
    /// Reads the archive, with `scratch` as the directory for a large state. Returns `None` unless the store has a
    /// cluster of this node alone.
    pub async fn read(store: &Store, node: NodeId, scratch: PathBuf) -> Result<Option<LatestProcess>> {
        let Some(generation) = latest_generation(store).await? else { return Ok(None) };
        let archive = Archive::new(&store.scoped_to(generation.cluster), ClusterId(generation.cluster));
        if archive.is_superseded().await? {
            return Ok(Some(LatestProcess { generation, session: None }));
        }
        let state = archive.with_scratch(scratch).load().await?.state;
        let has_others = state.sessions().any(|live| live.session.node != node);
        if has_others || state.is_removed(node) {
            return Ok(None);
        }
        let epoch = highest_epoch(&state, node);
        Ok(Some(LatestProcess {
            generation,
            session: Some((epoch, nonce_of(&state, Session { node, epoch }))),
        }))
    }

    /// Whether it has made one of these declarations. `replaced` is the nonce of an attempt that is known to have a
    /// successor.
    pub fn is_among(&self, declarations: &[Declaration], replaced: Option<u128>) -> bool {
        let cluster = self.generation.cluster;
        let mut others = declarations.iter().filter(|it| Some(it.process) != replaced);
        let Some((epoch, nonce)) = self.session else {
            return others.any(|it| it.replaces == Some(cluster));
        };
        let is_session_inherited =
            declarations.iter().any(|it| Some(it.process) == nonce && it.cluster != cluster);
        let is_session_replaced = nonce.is_some() && nonce == replaced;
        others.filter(|it| it.cluster == cluster).any(|it| {
            if Some(it.process) == nonce {
                true
            } else if it.is_restore() {
                // It has not registered. A rival may have, between its declaration and its fence.
                it.after == epoch || is_session_inherited
            } else {
                // Its registration may not have reached the archive.
                it.after == epoch && is_session_replaced
            }
        })
    }

    /// Whether a later look at the store shows no further process.
    pub fn is_unchanged(&self, generation: Option<Generation>, state: &State, node: NodeId) -> bool {
        generation == Some(self.generation)
            && self.session.is_none_or(|(epoch, _)| epoch == highest_epoch(state, node))
    }
}

fn nonce_of(state: &State, session: Session) -> Option<u128> {
    match state.sessions().find(|live| live.session == session) {
        Some(live) => Some(live.nonce),
        None => state.retired(session).map(|ended| ended.nonce),
    }
}
