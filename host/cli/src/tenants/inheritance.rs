//! Where a prefix without settings of its own gets them from. Its own settings replace those as a whole. Pure.

use headwater_node_admin_api::tenants::without_slash;

/// A canonical prefix and the shorter ones that cover it, longest first. The first that has defaults supplies them.
pub(crate) fn covering(prefix: &str) -> impl Iterator<Item = &str> {
    let parents = prefix.rmatch_indices('/').flat_map(|(at, _)| [&prefix[..=at], &prefix[..at]]);
    std::iter::once(prefix).chain(parents)
}

/// The prefix whose quota for each segment applies to this one, with a trailing slash.
pub(crate) fn parent(prefix: &str) -> Option<&str> {
    let slash = without_slash(prefix).rfind('/')?;
    Some(&prefix[..=slash])
}
