//! Remembers the settings of past activations, for the policy audit log.
//!
//! The replicated audit trail names only components, and a new field there needs a new cluster version. So each node
//! records the settings that it sees. Nothing but the audit log's response depends on them.

use headwater_env::{BoxFuture, Env};
use headwater_metadata::decision::{Config, OnFailure, Settings};
use headwater_metadata::{Audit, Digest, PolicyChange, View};
use headwater_raft::Metadata;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Notify;

const FILE: &str = "policy-settings.json";
/// Covers the audit trail, which has 256 entries.
const CAPACITY: usize = 256;

/// Identifies an audit entry. The index alone can recur, because a data directory outlives a restore.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct EntryId {
    at_ms: u64,
    index: u64,
    is_shadow: bool,
}

impl EntryId {
    fn of(entry: &Audit) -> EntryId {
        let is_shadow = entry.change == PolicyChange::ShadowBegun;
        EntryId { at_ms: entry.at_ms, index: entry.index, is_shadow }
    }
}

/// The settings of an activation or a shadow policy, without the text of the configuration.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Empty without a configuration.
    pub config_digest: String,
    /// `None` for a shadow policy.
    pub on_failure: Option<OnFailure>,
}

impl Summary {
    fn new(config: &Config, on_failure: Option<OnFailure>) -> Summary {
        let config_digest = if config.is_empty() { String::new() } else { config.digest().to_string() };
        Summary { config_digest, on_failure }
    }

    fn of(settings: &Settings) -> Summary {
        Summary::new(&settings.config, Some(settings.on_failure))
    }
}

/// The settings that were in effect after each change that this node has seen.
#[derive(Default)]
pub struct SettingsHistory {
    records: Mutex<BTreeMap<EntryId, Summary>>,
    changed: Notify,
}

impl SettingsHistory {
    /// Follows the metadata and keeps the history in the data directory, until the future is dropped.
    pub fn run(self: Arc<Self>, env: Env, metadata: Metadata, data: PathBuf) -> BoxFuture<'static, ()> {
        // Separate loops, so that no activation is missed during a write.
        Box::pin(async move {
            tokio::join!(biased; self.follow(&metadata), self.persist(&env, data.join(FILE)));
        })
    }

    /// Pairs each audit entry with the settings that it activated, shadowed or rolled back, if they are known.
    pub(crate) fn annotate<'a>(&self, view: &'a View) -> Vec<(&'a Audit, Option<Summary>)> {
        self.observe(view);

        let records = self.records.lock();
        let mut active = None;
        let mut entries = Vec::new();
        for entry in view.audit() {
            let recorded = records.get(&EntryId::of(entry));
            let settings = match entry.change {
                PolicyChange::Activated | PolicyChange::Reset | PolicyChange::ShadowBegun => recorded,
                PolicyChange::RolledBack(_) => active,
                _ => None,
            };
            if sets_active_policy(entry) {
                active = recorded;
            }
            entries.push((entry, settings.cloned()));
        }
        entries
    }

    async fn follow(&self, metadata: &Metadata) {
        loop {
            let view = metadata.view();
            let seen = deployment(&view);
            self.observe(&view);
            drop(view);

            metadata.wait_for(|view| deployment(view) != seen).await;
        }
    }

    fn observe(&self, view: &View) {
        let mut changes = Vec::from_iter(view.audit().filter(|entry| sets_active_policy(entry)));
        if let Some(last) = changes.pop() {
            self.record(EntryId::of(last), Summary::of(view.policy_settings()));

            // An activation leaves its predecessor on top of the stack. The entries below may have been reordered.
            if last.change == PolicyChange::Activated
                && let Some(previous) = changes.pop()
                && let Some((_, settings)) = view.rollback_stack().pop()
            {
                self.record(EntryId::of(previous), Summary::of(&settings));
            }
        }

        if view.active_policy().shadow.is_some()
            && let Some(start) = view.audit().filter(|entry| entry.change == PolicyChange::ShadowBegun).last()
        {
            self.record(EntryId::of(start), Summary::new(view.shadow_config(), None));
        }
    }

    fn record(&self, entry: EntryId, summary: Summary) {
        let mut records = self.records.lock();
        if records.insert(entry, summary).is_none() {
            self.changed.notify_one();
        }
        if records.len() > CAPACITY {
            records.pop_first();
        }
    }

    async fn persist(&self, env: &Env, path: PathBuf) {
        match load(env, path.clone()).await {
            Ok(saved) => saved.into_iter().for_each(|(entry, summary)| self.record(entry, summary)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "failed to read the settings of past activations");
            }
        }

        loop {
            self.changed.notified().await;
            let records = Vec::from_iter(self.records.lock().clone());
            if let Err(error) = save(env, path.clone(), records).await {
                tracing::warn!(%error, path = %path.display(), "failed to save the settings of past activations");
            }
        }
    }
}

fn sets_active_policy(entry: &Audit) -> bool {
    matches!(entry.change, PolicyChange::Activated | PolicyChange::RolledBack(_) | PolicyChange::Reset)
}

/// Changes with each activation, rollback and shadow policy.
fn deployment(view: &View) -> (u64, Option<Digest>, Digest) {
    let active = view.active_policy();
    (active.index, active.shadow, view.shadow_config().digest())
}

async fn load(env: &Env, path: PathBuf) -> io::Result<Vec<(EntryId, Summary)>> {
    let disk = env.disk.clone();
    let bytes = env.blocking(move || disk.read(&path)).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

async fn save(env: &Env, path: PathBuf, records: Vec<(EntryId, Summary)>) -> io::Result<()> {
    let disk = env.disk.clone();
    let bytes = serde_json::to_vec(&records)?;
    env.blocking(move || disk.write_atomic(&path, &bytes)).await
}
