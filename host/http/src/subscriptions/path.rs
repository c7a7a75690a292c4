//! The reserved paths, read: `{root}/__ds/…`. Pure.
//!
//! Whatever comes before the segment `__ds` is the root: the paths in requests and answers are relative to it,
//! so that a client may call any prefix of its streams' URLs the root. Next: `body.rs`.

use headwater_node_protocol::name::RESERVED_SEGMENT;
use percent_encoding::percent_decode_str;

/// What a reserved path asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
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
pub enum Action {
    /// Answer a webhook.
    Callback,
    /// Take a wake.
    Claim,
    /// Acknowledge, renew the lease, be done.
    Ack,
    /// Give a wake back.
    Release,
}

/// A path with the reserved segment: the root with its slash, and what follows.
pub fn split(path: &str) -> Option<(&str, &str)> {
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

impl Place {
    /// Reads what follows the reserved segment.
    pub fn read(rest: &str) -> Option<Place> {
        if rest == "jwks.json" {
            return Some(Place::Keys);
        }
        let mut parts = rest.strip_prefix("subscriptions/")?.splitn(3, '/');
        let decode = |text: &str| percent_decode_str(text).decode_utf8().ok().map(String::from);
        let id = decode(parts.next()?).filter(|id| !id.is_empty())?;
        Some(match (parts.next(), parts.next()) {
            (None, _) => Place::Subscription(id),
            (Some("streams"), None) => Place::Streams(id),
            (Some("streams"), Some(path)) => Place::Stream(id, path.to_owned()),
            (Some("callback"), None) => Place::Action(id, Action::Callback),
            (Some("claim"), None) => Place::Action(id, Action::Claim),
            (Some("ack"), None) => Place::Action(id, Action::Ack),
            (Some("release"), None) => Place::Action(id, Action::Release),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_before_the_reserved_segment_is_the_root() {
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
    fn places_are_read_with_their_escapes() {
        let id = || "a b".to_owned();
        for (rest, expected) in [
            ("jwks.json", Some(Place::Keys)),
            ("subscriptions/a%20b", Some(Place::Subscription(id()))),
            ("subscriptions/a%20b/streams", Some(Place::Streams(id()))),
            ("subscriptions/a%20b/streams/x%2Fy/z", Some(Place::Stream(id(), "x%2Fy/z".to_owned()))),
            ("subscriptions/a%20b/ack", Some(Place::Action(id(), Action::Ack))),
            ("subscriptions/a/ack/more", None),
            ("subscriptions/", None),
            ("subscriptions/%ff", None),
            ("schedules/a", None),
            ("", None),
        ] {
            assert_eq!(Place::read(rest), expected, "{rest}");
        }
    }
}
