//! Marker file for a data directory whose state has diverged. The next process distrusts the local state and
//! repairs it before registering.

use crate::dir::Paths;
use crate::wire;
use headwater_env::Env;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

const MAGIC: &[u8; 8] = b"hwapart1";

/// Records a detected divergence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DivergenceMarker {
    /// Log index at which the state differed.
    pub index: u64,
    /// Members to fetch the correct state from.
    pub sources: BTreeSet<u64>,
}

impl DivergenceMarker {
    /// Writes and syncs the marker. Blocks.
    pub(crate) fn save(&self, env: &Env, paths: &Paths) -> io::Result<()> {
        env.disk.write_atomic(&paths.divergence_marker(), &wire::encode_file(MAGIC, self))
    }

    /// Reads the marker. A corrupt marker still means that the state has diverged. Blocks.
    pub(crate) fn load(env: &Env, paths: &Paths) -> io::Result<Option<DivergenceMarker>> {
        match env.disk.read(&paths.divergence_marker()) {
            Ok(bytes) => {
                let unreadable = DivergenceMarker { index: 0, sources: BTreeSet::new() };
                Ok(Some(wire::decode_file(MAGIC, &bytes).unwrap_or(unreadable)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Removes it. Blocks.
    pub(crate) fn clear(env: &Env, paths: &Paths) -> io::Result<()> {
        env.disk.remove(&paths.divergence_marker())
    }
}
