//! The text of `--version`.

use headwater_node_metadata::version::{LATEST, V14, to_protocol};
use std::sync::LazyLock;

/// The release, and then the formats that this build supports. The cluster version selects all stored formats.
pub(crate) static LONG: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{}\ncluster versions: {V14} to {LATEST}\npeer protocols: {} to {}\npolicy interfaces: {}",
        env!("CARGO_PKG_VERSION"),
        to_protocol(V14),
        to_protocol(LATEST),
        headwater_node_policy::INTERFACE_VERSIONS.join(", ")
    )
});
