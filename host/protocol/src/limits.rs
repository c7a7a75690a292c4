//! Request limits, also listed by `headwater serve --help` and in `docs/limits.md`.

use std::time::Duration;

/// Longest path and query together, in bytes.
pub const MAX_TARGET: usize = 32 << 10;
/// Longest name of a stream (the path), in bytes.
pub const MAX_NAME: usize = 4 << 10;
/// Maximum number of segments in a name.
pub const MAX_SEGMENTS: usize = headwater_node_metadata::MAX_SEGMENTS;
/// Largest head of a request, in bytes.
pub const MAX_HEAD: usize = 128 << 10;
/// Maximum number of HTTP/1 headers. This is hyper's default.
pub(crate) const MAX_HEADERS: usize = 100;
/// Longest content type, in bytes.
pub(crate) const MAX_CONTENT_TYPE: usize = 1 << 10;
/// Longest `Producer-Id` and `Stream-Seq`, in bytes.
pub const MAX_TOKEN: usize = 1 << 10;
/// Largest body, in bytes.
pub const MAX_BODY: usize = 32 << 20;
/// Largest body of a batch of appends, in bytes.
pub const MAX_BATCH_BODY: usize = 1 << 20;
/// Maximum number of entries in a batch of appends.
pub const MAX_BATCH_ENTRIES: usize = 1000;
/// Deepest nesting of a JSON body.
pub const MAX_DEPTH: usize = 128;
/// Maximum number of idempotent producers that a stream tracks.
pub const MAX_PRODUCERS: usize = 10_000;
/// Maximum total size of their ids, in bytes.
pub const MAX_PRODUCER_IDS: usize = 1 << 20;
/// Idle time after which a producer may be evicted to admit another.
pub const PRODUCER_SILENCE: Duration = Duration::from_secs(3600);
/// Maximum fork depth. A request to a fork visits all its ancestors.
pub const MAX_FORK_CHAIN: usize = 64;
/// Maximum total size of the request bodies in memory, in bytes.
pub const MAX_UPLOADS: usize = 256 << 20;
/// Uncommitted append bytes per node. Also bounds what a node accepts without a quorum.
pub const MAX_UNCOMMITTED: usize = 256 << 20;
/// Minimum body bytes per client timeout.
pub const PACE: usize = 256;
/// Approximate size of a long-poll response. It ends at the boundary of an append or a run.
pub const READ: u64 = 8 << 20;
/// Maximum total size of the messages that `tail` selects, in bytes. Larger than any one message.
pub const MAX_TAIL: usize = 64 << 20;
/// Maximum number of concurrent live readers.
pub const MAX_LIVE: u64 = 100_000;
/// Concurrent requests per HTTP/2 connection beyond `--max-live`, so that live reads cannot block appends.
pub const HTTP2_SPARE_STREAMS: u32 = 10_000;
/// Requests per HTTP/2 connection that are cancelled before the node sees them. A proxy cancels in bursts.
pub const HTTP2_PENDING_RESETS: usize = 10_000;
/// HTTP/2 flow control window of one request.
pub const HTTP2_STREAM_WINDOW: u32 = 256 << 10;
/// Large enough that requests waiting for the cluster or for memory do not block the others.
pub const HTTP2_CONNECTION_WINDOW: u32 = 64 * HTTP2_STREAM_WINDOW;
/// Interval and timeout of HTTP/2 pings.
pub const HTTP2_KEEP_ALIVE: Duration = Duration::from_secs(20);
/// Default of `--client-timeout`.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Request deadline, excluding upload time and waiting in a live read.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a long-poll waits for data.
pub const LONG_POLL: Duration = Duration::from_secs(25);
/// Default maximum duration of an SSE response.
pub const SSE_LIFE: Duration = Duration::from_secs(60);

/// Each limit and the response when it is exceeded.
pub fn table() -> Vec<(String, &'static str)> {
    let minutes = PRODUCER_SILENCE.as_secs() / 60;
    vec![
        (format!("path and query: {}", size(MAX_TARGET)), "414"),
        (format!("stream name (path): {}, {MAX_SEGMENTS} segments", size(MAX_NAME)), "414"),
        (format!("request headers: {}, {MAX_HEADERS} headers over HTTP/1", size(MAX_HEAD)), "431"),
        (format!("Content-Type, Producer-Id, Stream-Seq: {}", size(MAX_TOKEN)), "400"),
        (format!("body: {}", size(MAX_BODY)), "413"),
        (format!("batch of appends: {}, {MAX_BATCH_ENTRIES} entries", size(MAX_BATCH_BODY)), "413"),
        (format!("nesting of a JSON body: {MAX_DEPTH} levels"), "400"),
        (
            format!(
                "producers per stream in the last {minutes} minutes: {MAX_PRODUCERS}, {} of ids",
                size(MAX_PRODUCER_IDS)
            ),
            "429",
        ),
        (format!("fork depth: {MAX_FORK_CHAIN} streams"), "409"),
        (format!("request bodies in flight per node: {}", size(MAX_UPLOADS)), "503"),
        (format!("uncommitted appends per node: {}", size(MAX_UNCOMMITTED)), "503"),
        ("memory: --memory-limit, which can lower the limits on bodies and appends".to_owned(), "503"),
        ("connections: --max-connections".to_owned(), "503, then closed"),
        ("catch-up response: --max-catch-up".to_owned(), "200 without Stream-Up-To-Date"),
        (format!("messages selected by tail: {}", size(MAX_TAIL)), "400"),
        (format!("long-poll response: {} MiB", READ >> 20), "200 without Stream-Up-To-Date"),
        (
            "connections waiting to be accepted: 65535, or the kernel's somaxconn if lower".to_owned(),
            "delayed",
        ),
        ("live readers: --max-live".to_owned(), "503"),
        (
            format!("concurrent requests per HTTP/2 connection: --max-live plus {HTTP2_SPARE_STREAMS}"),
            "delayed",
        ),
        (format!("HTTP/2 requests cancelled in one burst: {HTTP2_PENDING_RESETS}"), "closed"),
        ("HTTP/2 stream errors per connection: 1024".to_owned(), "closed"),
        (
            format!(
                "unread HTTP/2 body: {} per request, {} per connection",
                size(HTTP2_STREAM_WINDOW as usize),
                size(HTTP2_CONNECTION_WINDOW as usize)
            ),
            "delayed",
        ),
        (format!("time to answer an HTTP/2 ping: {} s", HTTP2_KEEP_ALIVE.as_secs()), "closed"),
        ("discarded body of a redirected or rejected request: 64 MiB, 60 s".to_owned(), "closed"),
        ("X-Request-Id: 128 bytes".to_owned(), "replaced"),
        ("wait of a long-poll: --long-poll".to_owned(), "204"),
        ("duration of an SSE response: --sse-life".to_owned(), "ended"),
        ("time to send the first request's headers: --client-timeout".to_owned(), "closed"),
        ("idle time between requests: three times --client-timeout".to_owned(), "closed"),
        (format!("time to send each {PACE} bytes of a body: --client-timeout"), "408"),
        ("time without reading the response: twice --client-timeout".to_owned(), "closed"),
        (
            format!("request deadline, excluding uploads and live reads: {} s", REQUEST_TIMEOUT.as_secs()),
            "503",
        ),
    ]
}

/// The table for a terminal.
pub fn help() -> String {
    let lines: Vec<String> =
        table().iter().map(|(what, response)| format!("  {what} → {response}")).collect();
    format!("Request limits and the response when they are exceeded:\n{}", lines.join("\n"))
}

fn size(bytes: usize) -> String {
    match bytes {
        _ if bytes.is_multiple_of(1 << 20) => format!("{} MiB", bytes >> 20),
        _ => format!("{} KiB", bytes >> 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docs_list_every_limit() {
        let documented = include_str!("../../../docs/limits.md");
        for (what, response) in table() {
            let row = format!("| {what} | {response} |");
            assert!(documented.contains(&row), "docs/limits.md lacks: {row}");
        }
    }
}
