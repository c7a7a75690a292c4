//! Reports for the `rules` of earlier releases, which cannot. An upgrade does not replace a stored component, and
//! the rehearsal that replaces it must know what it protects.

use super::{Report, ReportError, of_program};
use crate::shipped;
use crate::trial::Loaded;
use headwater_node_metadata::Digest;
use headwater_node_metadata::decision::Config;
use parking_lot::Mutex;

/// The first eight bytes of their digests.
const DIGESTS: [u64; 4] =
    [0xefaa_5e93_e277_aae1, 0x7ed8_e7d5_7faf_5437, 0x0ca9_236d_415e_7db6, 0x4ff9_f359_b491_cfc0];

/// Compiled when it is first needed.
static SHIPPED: Mutex<Option<Loaded>> = Mutex::new(None);

/// Whether this is the `rules` of a release up to 0.2.0.
pub fn is_released_rules(digest: Digest) -> bool {
    DIGESTS.iter().any(|start| digest.0.starts_with(&start.to_be_bytes()))
}

/// The report of the shipped component, which accepts all of their configurations. Blocks.
pub(super) fn report(config: &Config) -> Result<Report, ReportError> {
    let mut guard = SHIPPED.lock();
    let loaded = match &mut *guard {
        Some(loaded) => loaded,
        empty => {
            let component = shipped::get("rules").expect("`rules` is shipped");
            empty.insert(Loaded::new(component, None).map_err(|error| ReportError(error.to_string()))?)
        }
    };

    match loaded.trial(config) {
        Ok(trial) => of_program(trial.program(), config),
        Err(error) => Err(ReportError(error.to_string())),
    }
}
