//! The disk space that it takes to replace a member's metadata.

use crate::error::Fatal;
use crate::fatal::FatalCell;
use std::fmt::Display;

/// The free space for a received snapshot and for the engine that is filled from it, whose pages have some slack.
pub fn space_to_replace(metadata_bytes: u64) -> u64 {
    metadata_bytes.saturating_mul(5) / 2
}

/// Errors of the engine and of a repair reach their callers as text.
pub(crate) fn is_full(error: &impl Display) -> bool {
    let text = error.to_string().to_lowercase();
    // A store's rate limit can also say "quota exceeded".
    ["no space left", "no storage space", "quota exceeded (os error"].iter().any(|cause| text.contains(cause))
}

/// Adds the space that is needed to the error of a full disk.
pub(crate) fn explain(error: impl Display, metadata_bytes: u64) -> String {
    if !is_full(&error) {
        return error.to_string();
    }
    let needed = space_to_replace(metadata_bytes).div_ceil(1 << 20).max(1);
    format!(
        "cannot store the metadata: {error}. The data directory needs at least {needed} MiB of free space: enlarge \
         the volume of --data"
    )
}

/// Stops the node if its disk is full, before Raft reports that with a dump of its state.
pub(crate) fn stop_if_full(fatal: &FatalCell, error: &impl Display, metadata_bytes: u64) {
    if is_full(error) {
        let failure = Fatal::Disk(explain(error, metadata_bytes));
        fatal.report(failure.clone());
        headwater_env::task::exit_node(&failure.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::is_full;

    #[test]
    fn the_rate_limit_of_a_store_is_not_a_full_disk() {
        assert!(is_full(&"Disk quota exceeded (os error 122)"));
        assert!(!is_full(&"cannot read the archive: 429 Too Many Requests: Quota exceeded"));
    }
}
