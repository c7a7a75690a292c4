//! The body of `POST {root}/__ds/appends`.

use headwater_node_metadata::canonical_name;
use headwater_node_protocol::appends::{ENTRY_HEADERS, parse};

/// Parses arbitrary bytes. No entry may leave the root, reach another route or set another header.
pub fn check(input: &[u8]) {
    for entry in parse("/t/", input).unwrap_or_default() {
        assert_eq!(entry.path.query(), None);
        let path = entry.path.path();
        let name = canonical_name(path.strip_suffix("/__ds/renew").unwrap_or(path));
        assert_eq!(name, entry.name);
        assert!(name.starts_with("/t/") && !name.split('/').any(|segment| segment == "__ds"), "{name}");
        assert!(entry.headers.iter().all(|(name, _)| ENTRY_HEADERS.contains(name)));
        assert!(entry.body.len() < input.len());
    }
}
