//! Checks that the disk is large enough, while the previous process is still unharmed.

use crate::NodeError;
use crate::config::ConfigError;
use headwater_node_env::Env;
use headwater_node_metadata::State;
use headwater_node_raft::{ClusterId, DataDir};
use std::fmt::Display;
use std::path::Path;

/// What the Raft log and the cache of policies need in the first minutes.
const RESERVE_BYTES: usize = 4 << 20;
const BLOCK_BYTES: usize = 256 << 10;
const RESERVE_FILE: &str = "reserve.tmp";
/// With this much free space, a trial of the metadata would only slow the restore.
const AMPLE_BYTES: u64 = 1 << 30;
const AMPLE_BYTES_PER_STREAM: u64 = 4 << 10;

/// Fails unless an empty directory can hold `state` and the reserve. Leaves it empty.
pub(crate) async fn check_for_restore(
    env: &Env,
    data: &Path,
    mut dir: DataDir,
    state: &State,
) -> Result<DataDir, NodeError> {
    let disk_env = env.clone();
    let data = data.to_owned();
    let state = state.clone();
    env.blocking(move || {
        let checked =
            try_metadata(&disk_env, &data, &mut dir, &state).and_then(|()| try_reserve(&disk_env, &data));
        let discarded = dir.discard();
        checked?;
        discarded?;
        Ok(dir)
    })
    .await
}

/// Fails unless a directory that has the metadata can hold the reserve too.
pub(crate) async fn check_reserve(env: &Env, data: &Path) -> Result<(), ConfigError> {
    let disk_env = env.clone();
    let data = data.to_owned();
    env.blocking(move || try_reserve(&disk_env, &data)).await
}

fn try_metadata(env: &Env, data: &Path, dir: &mut DataDir, state: &State) -> Result<(), ConfigError> {
    let ample = AMPLE_BYTES + AMPLE_BYTES_PER_STREAM * state.totals().total();
    let room = env.disk.open_folder(data).and_then(|folder| folder.room());
    if room.is_ok_and(|(free, _)| free >= ample) {
        return Ok(());
    }
    // No store names this cluster, so no node starts from what an interruption leaves.
    dir.seed(ClusterId(env.entropy.u128()), state).map_err(|error| refusal(data, error))
}

/// Writes a file, because the free space of a file system does not show a quota.
fn try_reserve(env: &Env, data: &Path) -> Result<(), ConfigError> {
    let path = data.join(RESERVE_FILE);
    let written = env.disk.open(&path, true).and_then(|file| {
        let block = vec![0; BLOCK_BYTES];
        for offset in (0..RESERVE_BYTES).step_by(BLOCK_BYTES) {
            file.write_at(offset as u64, &block)?;
        }
        file.sync()
    });
    let removed = env.disk.remove(&path);
    written.and(removed).map_err(|error| refusal(data, error))
}

fn refusal(data: &Path, cause: impl Display) -> ConfigError {
    ConfigError(format!(
        "cannot write the metadata and a reserve of {} MiB to {}: {cause}. The previous process was not replaced. \
         Enlarge the disk of --data",
        RESERVE_BYTES >> 20,
        data.display()
    ))
}
