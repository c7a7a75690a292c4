//! Builds findings and formats the values in their messages.

use headwater_node_metadata::NodeId;
use headwater_node_peer::Finding;
use std::time::Duration;

/// Messages quote store responses and stream names, which can be long.
const MAX_MESSAGE_CHARS: usize = 1_500;
const MAX_LISTED_NODES: usize = 10;

pub(crate) fn error(code: &str, message: String, remedy: impl Into<String>) -> Finding {
    let message = match message.char_indices().nth(MAX_MESSAGE_CHARS) {
        Some((end, _)) => format!("{}...", &message[..end]),
        None => message,
    };
    Finding { code: code.to_owned(), is_error: true, message, remedy: remedy.into() }
}

pub(crate) fn warning(code: &str, message: String, remedy: impl Into<String>) -> Finding {
    Finding { is_error: false, ..error(code, message, remedy) }
}

/// `node 1`, or `nodes 1, 2`.
pub(crate) fn nodes(ids: &[NodeId]) -> String {
    let listed: Vec<_> = ids.iter().take(MAX_LISTED_NODES).map(NodeId::to_string).collect();
    match (listed.join(", "), ids.len()) {
        (list, 1) => format!("node {list}"),
        (list, ..=MAX_LISTED_NODES) => format!("nodes {list}"),
        (list, count) => format!("nodes {list} and {} more", count - MAX_LISTED_NODES),
    }
}

/// `1 stream`, or `2 streams`.
pub(crate) fn streams(count: u64) -> String {
    format!("{count} stream{}", if count == 1 { "" } else { "s" })
}

/// A duration, rounded down to a convenient unit.
pub(crate) fn roughly(duration: Duration) -> String {
    match duration.as_secs() {
        ..10 => format!("{:.1} s", duration.as_secs_f64()),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} minutes", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_are_shortened() {
        let ids: Vec<_> = (1..=100).map(NodeId).collect();
        assert_eq!([nodes(&ids[..1]), nodes(&ids[..2])], ["node 1", "nodes 1, 2"]);
        assert!(nodes(&ids).ends_with("9, 10 and 90 more"));
        let durations = [1_500, 45_000, 600_000, 86_400_000, 300_000_000].map(Duration::from_millis);
        assert_eq!(durations.map(roughly), ["1.5 s", "45 s", "10 minutes", "24 hours", "3 days"]);
        assert_eq!(error("", "é".repeat(9_000), "").message.chars().count(), MAX_MESSAGE_CHARS + 3);
    }
}
