//! Opens the log and verifies all of it before Raft starts. A member with a corrupt or missing log must not
//! vote, so every problem is an error that names the file.

use super::Memory;
use super::backend::Backend;
use super::format::{self, COMMITTED, LOG, META, OWNER, PURGED, VERSION, VOTE};
use crate::counters::Counters;
use crate::dir::DataDir;
use crate::error::{DecodeError, DirError};
use crate::stored::{LogId, Vote};
use crate::types::Entry;
use headwater_node_metadata::version::V14;
use headwater_node_transport::FormatVersion;
use openraft::entry::RaftEntry;
use redb::{Database, ReadableDatabase, ReadableTable};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

/// Small, because `Memory` serves recent entries and older ones are read sequentially.
const PAGE_CACHE_BYTES: usize = 1 << 20;

/// Opens the log of a data directory, or creates it if the directory never had one.
pub(super) fn open(
    dir: &mut DataDir,
    version: &FormatVersion,
    counters: &Arc<Counters>,
) -> Result<(Database, Memory), DirError> {
    let path = dir.paths.log();
    let disk = dir.env.disk.clone();
    if !dir.identity.log_created {
        // A file left by an interrupted first start holds nothing that was acknowledged.
        disk.remove(&path).map_err(|e| DirError::io(&path, e))?;
    }

    let file = match disk.open(&path, !dir.identity.log_created) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(DirError::damaged(path, "raft log is missing"));
        }
        Err(e) => return Err(DirError::io(path, e)),
    };
    if dir.identity.log_created && file.is_empty().map_err(|e| DirError::io(&path, e))? {
        return Err(DirError::damaged(path, "the raft log is empty"));
    }

    let backend = Backend::new(file, counters.clone());
    let fresh = !dir.identity.log_created;
    let member = dir.identity.member;
    // redb may panic on corrupt bytes.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        let db = database(backend, &path)?;
        if fresh {
            claim(&db, member).map_err(|why| DirError::damaged(&path, why))?;
        }
        verify(db, member, version).map_err(|why| DirError::decode(&path, why))
    }));
    let opened = opened.unwrap_or_else(|_| Err(DirError::damaged(&path, "the raft log is damaged")))?;

    dir.mark_log_created()?;
    Ok(opened)
}

fn database(backend: Backend, path: &Path) -> Result<Database, DirError> {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(PAGE_CACHE_BYTES).set_check_integrity_on_open(true).set_repair_callback(|_| {
        tracing::debug!("verifying the raft log from its last complete flush");
    });
    builder.create_with_backend(backend).map_err(|error| match error {
        redb::DatabaseError::Storage(redb::StorageError::Io(error))
            if error.kind() != io::ErrorKind::InvalidData && error.kind() != io::ErrorKind::UnexpectedEof =>
        {
            DirError::io(path, error)
        }
        // redb reports a newer file format as corruption.
        redb::DatabaseError::Storage(redb::StorageError::Corrupted(why))
            if why.contains("file format version") =>
        {
            DirError::OtherVersion { path: path.to_owned(), why }
        }
        error => DirError::damaged(path, error.to_string()),
    })
}

fn claim(db: &Database, member: u64) -> Result<(), String> {
    let text = |e: &dyn std::fmt::Display| e.to_string();
    let transaction = db.begin_write().map_err(|e| text(&e))?;
    {
        transaction.open_table(LOG).map_err(|e| text(&e))?;
        let mut meta = transaction.open_table(META).map_err(|e| text(&e))?;
        let owner = format::encode(OWNER.as_bytes(), &member);
        let version = format::encode(VERSION.as_bytes(), &V14);
        meta.insert(OWNER, owner.as_slice()).map_err(|e| text(&e))?;
        meta.insert(VERSION, version.as_slice()).map_err(|e| text(&e))?;
    }
    transaction.commit().map_err(|e| text(&e))
}

fn verify(db: Database, member: u64, version: &FormatVersion) -> Result<(Database, Memory), DecodeError> {
    let text = |e: &dyn std::fmt::Display| e.to_string();
    let transaction = db.begin_read().map_err(|e| text(&e))?;
    let meta = transaction.open_table(META).map_err(|e| text(&e))?;

    // Check this first, because another version may encode the rest differently.
    let found = row(&meta, VERSION)?.unwrap_or(V14);
    if !version.supports(found) {
        let max = version.max();
        let both = format!("the raft log has version {found}, this program reads versions {V14} to {max}");
        return Err(DecodeError::OtherVersion(both));
    }
    version.raise(found);

    let owner: u64 = row(&meta, OWNER)?.ok_or("raft log has no member id")?;
    if owner != member {
        return Err("raft log belongs to another member".into());
    }

    let vote = row(&meta, VOTE)?.map(Vote::load);
    let purged = row(&meta, PURGED)?.map(LogId::load);
    let committed = row(&meta, COMMITTED)?.map(LogId::load);
    let log = transaction.open_table(LOG).map_err(|e| text(&e))?;
    let mut memory = Memory { vote, purged, committed, last: purged, ..Memory::default() };
    for (entry, next) in log.iter().map_err(|e| text(&e))?.zip(memory.first()..) {
        let (key, value) = entry.map_err(|e| text(&e))?;
        let index = key.value();
        if index != next {
            return Err(format!("entry {next} is missing").into());
        }
        memory.insert(decode(index, value.value())?, value.value().len());
        memory.flushed(index);
    }

    // Term 0 bootstraps or restores the cluster and precedes the first vote; the node may have crashed in between.
    if memory.last.is_some_and(|last| last.leader_id.term > 0) && vote.is_none() {
        return Err("the vote is missing".into());
    }

    drop(meta);
    drop(log);
    drop(transaction);
    Ok((db, memory))
}

fn row<T: serde::de::DeserializeOwned>(
    meta: &redb::ReadOnlyTable<&'static str, &'static [u8]>,
    key: &str,
) -> Result<Option<T>, DecodeError> {
    let value = meta.get(key).map_err(|e| e.to_string())?;
    value.map(|v| format::decode(key.as_bytes(), v.value()).map_err(|why| why.of(key))).transpose()
}

/// Decodes and verifies an entry.
pub(super) fn decode(index: u64, bytes: &[u8]) -> Result<Entry, DecodeError> {
    let entry = format::decode_entry(index, bytes).map_err(|why| why.of(format!("entry {index}")))?;
    if entry.log_id().index != index {
        return Err(format!("entry {index} is stored under the wrong index").into());
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Config;
    use headwater_node_env::sim::World;
    use headwater_node_metadata::NodeId;
    use headwater_node_metadata::version::LATEST;
    use openraft::testing::log_id;

    #[tokio::test]
    async fn only_the_bootstrap_entry_precedes_a_vote() {
        let env = World::new(2).env("n1");
        let mut dir = DataDir::open(&env, Path::new("/data"), NodeId(1)).expect("a new directory");
        for (index, opens) in [(0, true), (1, false)] {
            let (db, _) =
                open(&mut dir, &FormatVersion::default(), &Arc::default()).expect("no vote is missing");
            let transaction = db.begin_write().expect("to write");
            let entry = Entry::new_blank(log_id::<Config>(index, 1, index));
            let row = format::encode_entry(V14, &entry);
            transaction.open_table(LOG).expect("it is there").insert(index, row.as_slice()).expect("a row");
            transaction.commit().expect("to commit");
            drop(db);
            assert_eq!(
                open(&mut dir, &FormatVersion::default(), &Arc::default()).is_ok(),
                opens,
                "entry {index}"
            );
        }
    }

    #[tokio::test]
    async fn log_of_another_version_is_not_damaged() {
        let env = World::new(1).env("n1");
        let mut dir = DataDir::open(&env, Path::new("/data"), NodeId(1)).expect("a new directory");
        let (db, _) = open(&mut dir, &FormatVersion::default(), &Arc::default()).expect("a new log");
        let transaction = db.begin_write().expect("to write");
        let row = format::encode(VERSION.as_bytes(), &(LATEST + 1));
        transaction.open_table(META).expect("it is there").insert(VERSION, row.as_slice()).expect("a row");
        transaction.commit().expect("to commit");
        drop(db);
        let refused = open(&mut dir, &FormatVersion::default(), &Arc::default()).err();
        let both = format!("version {}, this program reads versions 14 to {LATEST}", LATEST + 1);
        assert!(
            matches!(&refused, Some(DirError::OtherVersion { why, .. }) if why.contains(&both)),
            "{refused:?}"
        );
    }
}
