//! Parses the reserved paths, `{root}/__ds/…`. Pure.
//!
//! Stream paths in requests and responses are relative to the root, which may be any prefix.

use headwater_node_protocol::name::RESERVED_SEGMENT;
use percent_encoding::percent_decode_str;

/// What follows the reserved segment.
pub(crate) const TRIM: &str = "trim";
pub(crate) const RENEW: &str = "renew";
pub(crate) const BATCH: &str = "appends";

/// The resource that a reserved path names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    /// The key set.
    Keys,
    /// A subscription.
    Subscription(String),
    /// Its streams by name.
    Streams(String),
    /// One of them, as its path was sent.
    Stream(String, String),
    /// What its worker may do.
    Action(String, Action),
}

/// What the worker of a subscription may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Respond to a webhook.
    Callback,
    /// Take a wake.
    Claim,
    /// Acknowledge, renew the lease, be done.
    Ack,
    /// Give a wake back.
    Release,
}

/// A path with the reserved segment: the root with its slash, and what follows.
pub(crate) fn split(path: &str) -> Option<(&str, &str)> {
    let mut begin = 0;
    for segment in path.split('/') {
        if segment == RESERVED_SEGMENT {
            let rest = &path[begin + segment.len()..];
            return Some((&path[..begin], rest.strip_prefix('/').unwrap_or(rest)));
        }
        begin += segment.len() + 1;
    }
    None
}

impl Resource {
    /// Reads what follows the reserved segment.
    pub(crate) fn read(rest: &str) -> Option<Resource> {
        if rest == "jwks.json" {
            return Some(Resource::Keys);
        }
        let mut parts = rest.strip_prefix("subscriptions/")?.splitn(3, '/');
        let decode = |text: &str| percent_decode_str(text).decode_utf8().ok().map(String::from);
        let id = decode(parts.next()?).filter(|id| !id.is_empty())?;
        Some(match (parts.next(), parts.next()) {
            (None, _) => Resource::Subscription(id),
            (Some("streams"), None) => Resource::Streams(id),
            (Some("streams"), Some(path)) => Resource::Stream(id, path.to_owned()),
            (Some("callback"), None) => Resource::Action(id, Action::Callback),
            (Some("claim"), None) => Resource::Action(id, Action::Claim),
            (Some("ack"), None) => Resource::Action(id, Action::Ack),
            (Some("release"), None) => Resource::Action(id, Action::Release),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_precedes_the_reserved_segment() {
        for (path, expected) in [
            ("/v1/stream/__ds/jwks.json", Some(("/v1/stream/", "jwks.json"))),
            ("/__ds/subscriptions/a", Some(("/", "subscriptions/a"))),
            ("/a/__ds", Some(("/a/", ""))),
            ("/a/__ds/subscriptions/__ds", Some(("/a/", "subscriptions/__ds"))),
            ("/a/__ds2/x", None),
            ("/a", None),
        ] {
            assert_eq!(split(path), expected, "{path}");
        }
    }

    #[test]
    fn resource_paths_are_percent_decoded() {
        let id = || "a b".to_owned();
        for (rest, expected) in [
            ("jwks.json", Some(Resource::Keys)),
            ("subscriptions/a%20b", Some(Resource::Subscription(id()))),
            ("subscriptions/a%20b/streams", Some(Resource::Streams(id()))),
            ("subscriptions/a%20b/streams/x%2Fy/z", Some(Resource::Stream(id(), "x%2Fy/z".to_owned()))),
            ("subscriptions/a%20b/ack", Some(Resource::Action(id(), Action::Ack))),
            ("subscriptions/a/ack/more", None),
            ("subscriptions/", None),
            ("subscriptions/%ff", None),
            ("schedules/a", None),
            ("", None),
        ] {
            assert_eq!(Resource::read(rest), expected, "{rest}");
        }
    }
}
