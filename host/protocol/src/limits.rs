//! What a client may ask for, in one place: the figures, and how they are told (`headwater serve --help`,
//! ARCHITECTURE.md). Each is enforced where its kind of input is read.

use std::time::Duration;

/// Longest path and query together, in bytes.
pub const MAX_TARGET: usize = 32 << 10;
/// Longest name of a stream (the path), in bytes.
pub const MAX_NAME: usize = 4 << 10;
/// Most segments of a name.
pub const MAX_SEGMENTS: usize = headwater_metadata::MAX_SEGMENTS;
/// Largest head of a request, in bytes.
pub const MAX_HEAD: usize = 128 << 10;
/// Most headers of a request over HTTP/1: what hyper reads without a word from us.
pub const MAX_HEADERS: usize = 100;
/// Longest content type, in bytes.
pub const MAX_CONTENT_TYPE: usize = 1 << 10;
/// Longest `Producer-Id` and `Stream-Seq`, in bytes.
pub const MAX_TOKEN: usize = 1 << 10;
/// Largest body, in bytes.
pub const MAX_BODY: usize = 32 << 20;
/// Deepest nesting of a JSON body.
pub const MAX_DEPTH: usize = 128;
/// Idempotent producers that a stream remembers.
pub const MAX_PRODUCERS: usize = 10_000;
/// Bytes of their ids together.
pub const MAX_PRODUCER_IDS: usize = 1 << 20;
/// A producer that was silent for so long may make room for another: it is taken to wait for no answer any more.
pub const PRODUCER_SILENCE: Duration = Duration::from_secs(3600);
/// Most streams of which each is a fork of the one before: what is asked of the last one looks at all of them.
pub const MAX_FORK_CHAIN: usize = 64;
/// All bodies in memory at once, in bytes.
pub const MAX_UPLOADS: usize = 256 << 20;
/// Appends that a node holds until they are committed, in bytes. Without a quorum that is all it takes.
pub const MAX_UNCOMMITTED: usize = 256 << 20;
/// A body that does not bring so many bytes in the time that a client may take is given up.
pub const PACE: usize = 256;
/// About so many bytes are answered to one read; it ends where an append or a run of a data object ends.
pub const READ: u64 = 8 << 20;
/// Live readers at once.
pub const MAX_LIVE: u64 = 100_000;
/// How long a client may take.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node takes to answer, the client's own time and that of a live read excepted.
pub const ANSWER: Duration = Duration::from_secs(10);
/// How long a long-poll waits for data.
pub const LONG_POLL: Duration = Duration::from_secs(25);
/// After this time an SSE answer ends, and the client comes again.
pub const SSE_LIFE: Duration = Duration::from_secs(60);

/// Each limit, and what is answered beyond it.
pub fn table() -> Vec<(String, &'static str)> {
    let minutes = PRODUCER_SILENCE.as_secs() / 60;
    vec![
        (format!("path and query: {}", size(MAX_TARGET)), "414"),
        (format!("path, which is the stream's name: {}, {MAX_SEGMENTS} segments", size(MAX_NAME)), "414"),
        (format!("head of a request: {}, {MAX_HEADERS} headers over HTTP/1", size(MAX_HEAD)), "431"),
        (format!("Content-Type, Producer-Id, Stream-Seq: {}", size(MAX_TOKEN)), "400"),
        (format!("body: {}", size(MAX_BODY)), "413"),
        (format!("nesting of a JSON body: {MAX_DEPTH} levels"), "400"),
        (
            format!(
                "producers of a stream, of the last {minutes} minutes: {MAX_PRODUCERS}, {} of ids",
                size(MAX_PRODUCER_IDS)
            ),
            "429",
        ),
        (format!("forks of forks: {MAX_FORK_CHAIN} streams, each made from the one before"), "409"),
        (format!("bodies on their way into a node: {} together", size(MAX_UPLOADS)), "503"),
        (format!("appends that a node has not committed yet: {} together", size(MAX_UNCOMMITTED)), "503"),
        ("connections: --max-connections".to_owned(), "503, then closed"),
        ("live readers: --max-live".to_owned(), "503"),
        ("time for the first head to come whole: --client-timeout".to_owned(), "closed"),
        ("time from an answer to the next head: three times --client-timeout".to_owned(), "closed"),
        (format!("time in which a body brings {PACE} bytes: --client-timeout"), "408"),
        ("time in which a client takes something of its answer: twice --client-timeout".to_owned(), "closed"),
        (
            format!("time in which a node answers, bodies and live reads excepted: {} s", ANSWER.as_secs()),
            "503",
        ),
    ]
}

/// The table for a terminal.
pub fn help() -> String {
    let lines: Vec<String> = table().iter().map(|(what, answer)| format!("  {what} → {answer}")).collect();
    format!("Limits of a request, and what is answered beyond them:\n{}", lines.join("\n"))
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
    fn the_documentation_says_the_same() {
        let documented = include_str!("../../../ARCHITECTURE.md");
        for (what, answer) in table() {
            let row = format!("| {what} | {answer} |");
            assert!(documented.contains(&row), "ARCHITECTURE.md lacks: {row}");
        }
    }
}
