//! Describes a stream or a node in words, after a command that shows or changes it.

use crate::client::decode;
use crate::output::format::{byte_size, cell, sanitize};
use crate::output::{out, print_json};
use crate::paths;
use headwater_node_admin_api::nodes::Node;
use headwater_node_admin_api::retention::Retention;
use headwater_node_admin_api::streams::{Ownership, Stream};
use headwater_node_admin_api::tenants::MAX_AGE_SECONDS;
use headwater_node_admin_api::values::duration;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

/// Prints a response as JSON, or as `describe` words it.
pub(crate) fn print<T: DeserializeOwned>(
    body: &Value,
    as_json: bool,
    describe: fn(&T) -> String,
) -> anyhow::Result<()> {
    match as_json {
        true => print_json(body),
        false => out!("{}", describe(&decode(body)?)),
    }
    Ok(())
}

pub(crate) fn stream(stream: &Stream) -> String {
    let name = paths::display(&stream.name);
    let transfer = stream.transfer.as_ref().map(|transfer| {
        let cause = transfer.held.clone().flatten().map(|cause| format!(", blocked: {cause}"));
        format!("pending, to node {}{}", transfer.target, cause.unwrap_or_default())
    });
    let recovery =
        stream.waits_for.as_ref().map(|session| format!("waiting for the WAL of session {session}"));
    let damage =
        || format!("data was lost; see `headwater verify`, then `headwater stream {name} --accept-loss`");
    fields([
        ("stream", Some(name.clone())),
        ("type", Some(stream.content_type.clone())),
        ("owner", Some(owner(stream))),
        ("size", Some(size(stream))),
        ("trimmed", (stream.start > 0).then(|| format!("before offset {}", stream.earliest_offset))),
        ("retention", Some(retention(stream))),
        ("expires", expiry(stream)),
        ("hold", stream.hold.as_ref().map(|prefix| format!("on {prefix}; nothing is deleted or trimmed"))),
        ("closed", stream.eof.then(|| closure(stream))),
        ("closes", close_timer(stream)),
        ("transfer", transfer),
        ("recovery", recovery),
        ("damaged", stream.damaged.then(damage)),
    ])
}

/// Where a stream is, or where it is going.
pub(crate) fn location(stream: &Stream) -> String {
    let name = paths::display(&stream.name);
    match (&stream.transfer, stream.owner) {
        (Some(it), _) => format!("{name} is being transferred from node {} to node {}", it.source, it.target),
        (None, Some(node)) => format!("{name} is on node {node}"),
        (None, None) => format!("{name} has no owner"),
    }
}

pub(crate) fn node(node: &Node) -> String {
    let labels = Vec::from_iter(node.labels.iter().map(|(key, value)| format!("{key}={value}")));
    fields([
        ("node", Some(format!("{} ({})", node.id, cell(&node.state)))),
        ("labels", Some(if labels.is_empty() { "none".to_owned() } else { labels.join(" ") })),
        ("slots", Some(node.slots.to_string())),
        ("streams", Some(node.assigned.to_string())),
        ("drain", node.drain.as_ref().map(super::wait::summary)),
    ])
}

fn fields<const N: usize>(fields: [(&str, Option<String>); N]) -> String {
    let lines = fields.into_iter().filter_map(|(name, text)| Some(format!("{name:<9} {}", sanitize(&text?))));
    Vec::from_iter(lines).join("\n")
}

fn owner(stream: &Stream) -> String {
    match (stream.owner, stream.last_owner) {
        (Some(node), _) => format!("node {node} ({}, epoch {})", stream.ownership, stream.epoch),
        (None, Some(node)) => format!("none (last on node {node})"),
        (None, None) => "none".to_owned(),
    }
}

fn size(stream: &Stream) -> String {
    let committed = stream.bytes;
    match stream.tail {
        Some(Some(tail)) => byte_size(committed + tail.saturating_sub(stream.end)),
        Some(None) => format!("at least {} (the owner did not respond)", byte_size(committed)),
        None if stream.ownership == Ownership::Opened => {
            format!("{} (appends of the last {MAX_AGE_SECONDS} s may not be counted)", byte_size(committed))
        }
        None => byte_size(committed),
    }
}

fn expiry(stream: &Stream) -> Option<String> {
    let ttl = stream.ttl_seconds.map(|seconds| humantime::format_duration(Duration::from_secs(seconds)));
    let idle = ttl.map(|ttl| format!("after {ttl} without a read or an append"));
    idle.or_else(|| stream.expires_at.as_ref().map(|time| format!("at {time}")))
}

fn closure(stream: &Stream) -> String {
    match &stream.close_reason {
        Some(reason) => format!("accepts no more appends ({reason})"),
        None => "accepts no more appends".to_owned(),
    }
}

fn close_timer(stream: &Stream) -> Option<String> {
    if stream.eof {
        return None;
    }
    let limit = humantime::format_duration(Duration::from_secs(stream.close_after_seconds?));
    Some(format!("after {limit} without an append or a renewal"))
}

fn retention(stream: &Stream) -> String {
    let Retention { age, bytes } = &stream.retention;
    // The API's largest unit is the minute.
    let age = age.as_ref().map(|text| {
        duration(text).map_or_else(|_| text.clone(), |age| humantime::format_duration(age).to_string())
    });
    match (age, bytes.map(byte_size)) {
        (Some(age), Some(bytes)) => format!("{age}, at most {bytes}"),
        (Some(age), None) => age,
        (None, Some(bytes)) => format!("at most {bytes}"),
        (None, None) if expiry(stream).is_some() => "until the stream expires".to_owned(),
        (None, None) => "unlimited".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A stream as a node describes it, with `changes`.
    fn described(changes: Value) -> Stream {
        let mut body = json!({
            "name": "/a", "id": 1, "content_type": "text/plain", "ownership": "opened", "owner": 2, "epoch": 3,
            "start": 0, "end": 1024, "bytes": 1024, "earliest_offset": "o", "retention": {}, "eof": false,
            "damaged": false,
        });
        body.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        decode(&body).unwrap()
    }

    #[test]
    fn an_ordinary_stream_takes_five_lines() {
        let ordinary = described(json!({ "tail": 1536 }));
        let expected = "stream    /a\ntype      text/plain\nowner     node 2 (opened, epoch 3)\n\
                        size      1.5 KiB\nretention unlimited";
        assert_eq!(stream(&ordinary), expected);
        assert_eq!(location(&ordinary), "/a is on node 2");
    }

    #[test]
    fn either_kind_of_expiry_follows_the_retention() {
        for (expiry, expected) in [
            (json!({ "ttl_seconds": 7200 }), "expires   after 2h without a read or an append"),
            (json!({ "expires_at": "2030-01-31T12:00:00.000Z" }), "expires   at 2030-01-31T12:00:00.000Z"),
        ] {
            let printed = stream(&described(expiry));
            assert_eq!(
                Vec::from_iter(printed.lines().skip(4)),
                ["retention until the stream expires", expected]
            );
        }
    }

    #[test]
    fn unusual_states_get_a_line_each() {
        let unusual = described(json!({
            "start": 24, "bytes": 1000, "tail": null, "retention": { "age": "10080m", "bytes": 2048 }, "eof": true,
            "damaged": true, "waits_for": "2@9", "transfer": { "source": 2, "target": 1, "held": "a\nb\u{1b}" },
        }));
        let expected = [
            "size      at least 1000 B (the owner did not respond)",
            "trimmed   before offset o",
            "retention 7days, at most 2.0 KiB",
            "closed    accepts no more appends",
            "transfer  pending, to node 1, blocked: a\u{fffd}b\u{fffd}",
            "recovery  waiting for the WAL of session 2@9",
            "damaged   data was lost; see `headwater verify`, then `headwater stream /a --accept-loss`",
        ];
        assert_eq!(Vec::from_iter(stream(&unusual).lines().skip(3)), expected);
        assert_eq!(location(&unusual), "/a is being transferred from node 2 to node 1");
    }
}
