//! The records of the latest starts with `--single`. See "Standbys" in `docs/design/auto-restore.md`.
//!
//! Each attempt writes only its own record, so a failing start cannot hide what the serving process has recorded.

use crate::standby::{Declaration, encode};
use futures_util::future::try_join_all;
use headwater_node_metadata::{Epoch, sha256};
use headwater_node_store::layout::STARTS;
use headwater_node_store::{Store, StoreError};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const KEPT_RECORDS: usize = 16;

/// One attempt to start, from just before it replaces another process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRecord {
    /// Higher than the numbers that the attempt has found.
    pub number: u64,
    /// The attempt.
    pub declaration: Declaration,
    /// The attempt's clock when it declared itself.
    pub time_ms: u64,
    /// Whether a standby returns. Otherwise this is a fresh start, whose settings are the current ones.
    pub is_return: bool,
    /// The hash of its version and settings.
    pub settings: String,
    /// The hashes of the credentials that it accepts, by kind.
    pub credentials: BTreeMap<String, BTreeSet<String>>,
    /// The epoch of its first session. It is recorded before that session serves.
    pub served: Option<Epoch>,
    /// Whether it has also taken the vote and recovered the streams.
    pub is_complete: bool,
}

impl StartRecord {
    /// Hashes a text, with the attempt's random nonce as the salt.
    pub fn hash(&self, text: &str) -> String {
        sha256(format!("{:032x}{text}", self.declaration.process).as_bytes()).to_string()
    }

    /// The first write. It is conditional, so that a delayed request cannot undo an update.
    pub async fn create(&self, store: &Store) -> Result<(), StoreError> {
        store.create_object(&self.key(), encode(self)).await.map(drop)
    }

    /// Replaces the record, in one attempt.
    pub async fn update(&self, store: &Store) -> Result<(), StoreError> {
        store.overwrite_object(&self.key(), encode(self)).await
    }

    fn key(&self) -> Path {
        Path::from(format!("{STARTS}/{:032x}", self.declaration.process))
    }
}

/// All records, from the oldest.
#[derive(Default)]
pub struct Starts(Vec<StartRecord>);

impl Starts {
    /// Reads the records. One that cannot be decoded counts as absent, and so its process as undeclared.
    pub async fn read(store: &Store) -> Result<Starts, StoreError> {
        let keys = store.list_objects(&Path::from(STARTS)).await?;
        let mut reads = Vec::new();
        for key in &keys {
            reads.push(store.read_object(key));
        }
        let texts = try_join_all(reads).await?;
        let mut records: Vec<StartRecord> =
            texts.iter().flatten().filter_map(|text| serde_json::from_slice(text).ok()).collect();
        records.sort_by_key(|record| (record.number, record.time_ms));
        Ok(Starts(records))
    }

    /// The declarations of all attempts.
    pub fn declarations(&self) -> Vec<Declaration> {
        self.0.iter().map(|record| record.declaration).collect()
    }

    /// The number for a new record.
    pub fn next_number(&self) -> u64 {
        self.0.last().map_or(0, |last| last.number.saturating_add(1))
    }

    /// The last attempt that has served.
    pub fn last_served(&self) -> Option<&StartRecord> {
        self.served().max_by_key(|record| record.served)
    }

    /// The last fresh start that has served.
    pub fn last_deployment(&self) -> Option<&StartRecord> {
        self.served().filter(|record| !record.is_return).max_by_key(|record| record.served)
    }

    /// The attempts of standbys, from the last attempt that has served.
    pub fn returns(&self) -> Vec<&StartRecord> {
        let first = self.last_served().map_or(0, |last| last.number);
        self.0.iter().filter(|record| record.is_return && record.number >= first).collect()
    }

    /// When the last attempt declared itself.
    pub fn last_time_ms(&self) -> Option<u64> {
        self.0.last().map(|record| record.time_ms)
    }

    fn served(&self) -> impl Iterator<Item = &StartRecord> {
        self.0.iter().filter(|record| record.served.is_some())
    }

    /// The fresh starts with these settings since the last complete one with any settings, from the newest.
    pub fn failures(&self, settings: &str) -> Vec<&StartRecord> {
        let fresh = self.0.iter().rev().filter(|record| !record.is_return);
        let failed = fresh.take_while(|record| !record.is_complete);
        failed.filter(|record| record.settings == record.hash(settings)).collect()
    }

    /// Deletes the old records that no standby needs.
    pub async fn prune(&self, store: &Store) -> Result<(), StoreError> {
        let needed = [self.last_served().map(StartRecord::key), self.last_deployment().map(StartRecord::key)];
        let mut keys: Vec<Path> = self.0.iter().rev().skip(KEPT_RECORDS).map(StartRecord::key).collect();
        keys.retain(|key| !needed.iter().flatten().any(|needed| needed == key));
        if keys.is_empty() {
            return Ok(());
        }
        store.on_any_server().delete_objects(&keys).await
    }
}
