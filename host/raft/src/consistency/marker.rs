//! Marker file for a data directory whose state has diverged. The next process distrusts the local state and
//! repairs it before registering.

use crate::dir::Paths;
use crate::error::{DecodeError, DirError};
use crate::wire;
use headwater_node_env::Env;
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
    pub(crate) fn load(env: &Env, paths: &Paths) -> Result<Option<DivergenceMarker>, DirError> {
        let path = paths.divergence_marker();
        match env.disk.read(&path).map(|bytes| wire::decode_file(MAGIC, &bytes)) {
            Ok(Ok(marker)) => Ok(Some(marker)),
            Ok(Err(DecodeError::Damaged(_))) => {
                Ok(Some(DivergenceMarker { index: 0, sources: BTreeSet::new() }))
            }
            Ok(Err(why @ DecodeError::OtherVersion(_))) => Err(DirError::decode(path, why)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DirError::io(path, error)),
        }
    }

    /// Removes the marker. Blocks.
    pub(crate) fn clear(env: &Env, paths: &Paths) -> io::Result<()> {
        env.disk.remove(&paths.divergence_marker())
    }
}
