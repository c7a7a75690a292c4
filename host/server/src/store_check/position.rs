//! Records in the data directory how far the archive, and a WAL in a separate store, have reached. A store in
//! which they end earlier is older.

use headwater_node_archive::{Archive, ArchiveError};
use headwater_node_env::Env;
use headwater_node_metadata::{Epoch, LogPoint, NodeId, Session, WalSeq};
use headwater_node_raft::{ClusterId, Metadata};
use headwater_node_store::{StoreError, Wal};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ARCHIVE_FILE: &str = "archived";
/// Minimum time between two writes of the archive's position.
const ARCHIVE_INTERVAL: Duration = Duration::from_millis(200);
const WAL_FILE: &str = "logged";
const WAL_INTERVAL: Duration = Duration::from_secs(1);
/// The end of the archive is found by listing, which may be stale.
const ATTEMPTS: u32 = 6;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Where the archive ends.
pub(crate) enum ArchiveEnd {
    /// At the expected index or later. `None` if it is empty or damaged, which says nothing about the store's age.
    Expected(Option<LogPoint>),
    /// At this earlier index.
    Early(u64),
}

/// Finds the end of an archive that has reached `expected` before.
pub(crate) async fn find_end(env: &Env, archive: &Archive, expected: u64) -> Result<ArchiveEnd, StoreError> {
    let look = || async {
        match archive.last_entry().await {
            Ok(last) => Ok(match last.map_or(0, |point| point.index) {
                index if index < expected => ArchiveEnd::Early(index),
                _ => ArchiveEnd::Expected(last),
            }),
            Err(ArchiveError::Store(error)) => Err(error),
            // The node can still vote. Its archiver passes a corrupt segment, and reports any other.
            Err(error) => {
                tracing::error!(%error, "cannot read the end of the metadata archive");
                Ok(ArchiveEnd::Expected(None))
            }
        }
    };
    for _ in 1..ATTEMPTS {
        match crate::store_probe::retry(env, look).await? {
            ArchiveEnd::Early(_) => {
                // An old connection may lead to a former primary.
                archive.store().reconnect();
                env.clock.sleep(RETRY_INTERVAL).await;
            }
            end => return Ok(end),
        }
    }
    crate::store_probe::retry(env, look).await
}

/// Returns the last archived entry. Fails if that is before the recorded position.
pub(crate) async fn check(
    env: &Env,
    data: &Path,
    cluster: ClusterId,
    archive: &Archive,
) -> Result<Option<LogPoint>, StoreError> {
    #[allow(unused_mut, reason = "only the fail point changes it")]
    let mut recorded = read_archive(env, data, cluster);
    // Planted bug: see tests/simulation/workloads/planted.rs.
    headwater_node_env::fail_point!("bug.skip_store_check", {
        recorded = 0;
    });
    match find_end(env, archive, recorded).await? {
        ArchiveEnd::Expected(last) => Ok(last),
        ArchiveEnd::Early(found) => Err(super::outdated(&format!(
            "its archive ends at log entry {found}, but {} records entry {recorded}",
            data.join(ARCHIVE_FILE).display()
        ))),
    }
}

/// A missing or unreadable file requires nothing.
fn read<const N: usize>(env: &Env, file: &Path, cluster: ClusterId) -> Option<[u64; N]> {
    let text = String::from_utf8(env.disk.read(file).ok()?).ok()?;
    let numbers = text.strip_prefix(&format!("{cluster} "))?.split_whitespace().map(|it| it.parse().ok());
    numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()
}

async fn write(env: &Env, file: PathBuf, cluster: ClusterId, numbers: String) {
    let disk = env.disk.clone();
    let text = format!("{cluster} {numbers}\n");
    if let Err(error) = env.blocking(move || disk.write_atomic(&file, text.as_bytes())).await {
        tracing::debug!(%error, "failed to record a position in the data directory");
    }
}

/// The cluster whose archive the directory has followed, which is known even if its identity file is damaged.
pub(crate) fn recorded_cluster(env: &Env, data: &Path) -> Option<ClusterId> {
    let text = String::from_utf8(env.disk.read(&data.join(ARCHIVE_FILE)).ok()?).ok()?;
    u128::from_str_radix(text.split_once(' ')?.0, 16).ok().map(ClusterId)
}

fn read_archive(env: &Env, data: &Path, cluster: ClusterId) -> u64 {
    read(env, &data.join(ARCHIVE_FILE), cluster).map_or(0, |[index]| index)
}

/// The last session that had a separate WAL store, and how far its WAL was durable.
pub(crate) fn read_wal(env: &Env, data: &Path, cluster: ClusterId) -> Option<(Session, WalSeq)> {
    let [node, epoch, end] = read(env, &data.join(WAL_FILE), cluster)?;
    Some((Session { node: NodeId(node), epoch: Epoch(epoch) }, WalSeq(end)))
}

/// Keeps the archive's position up to date until cancelled.
pub(crate) async fn record(env: Env, data: PathBuf, metadata: Metadata) {
    let cluster = metadata.status().cluster;
    let mut recorded = read_archive(&env, &data, cluster);
    loop {
        recorded = metadata.archived_beyond(recorded).await;
        write(&env, data.join(ARCHIVE_FILE), cluster, recorded.to_string()).await;
        env.clock.sleep(ARCHIVE_INTERVAL).await;
    }
}

/// Keeps a WAL's position up to date until cancelled.
pub(crate) async fn record_wal(env: Env, data: PathBuf, cluster: ClusterId, wal: Wal) {
    let Session { node, epoch } = wal.session();
    let mut recorded = WalSeq(0);
    loop {
        env.clock.sleep(WAL_INTERVAL).await;
        let end = wal.durable();
        if std::mem::replace(&mut recorded, end) != end {
            write(&env, data.join(WAL_FILE), cluster, format!("{} {} {}", node.0, epoch.0, end.0)).await;
        }
    }
}
