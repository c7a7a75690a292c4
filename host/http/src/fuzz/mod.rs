//! Mutated inputs for everything that reads what clients send: whole requests, and JSON bodies.
//!
//! Without help from the compiler what an input did is its only trace: one that leads to something new joins
//! the ones that are mutated. The files in `json/` and `requests/` come first in every run; what fails is
//! written there, to be kept. A second each in the test command, as many as wanted by
//!
//! ```sh
//! HEADWATER_FUZZ_SECONDS=60 cargo test --release --features faults -p headwater-node fuzz -- --nocapture
//! ```

#![allow(clippy::disallowed_methods, reason = "the inputs are files of the source tree")]

mod json;
mod requests;

use headwater_env::Env;
use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::time::Duration;

/// What an input led to, in a few words: the same words are the same path through the code, as far as is seen.
type Trace = String;

/// Words of the protocol and of JSON, and numbers at which something changes.
const WORDS: &[&str] = &[
    "GET ",
    "PUT ",
    "POST ",
    "HEAD ",
    "DELETE ",
    "OPTIONS ",
    " HTTP/1.1\r\n",
    " HTTP/1.0\r\n",
    "\r\n",
    "\r\n\r\n",
    "\n",
    "\r",
    "host: a\r\n",
    "content-type: ",
    "application/json",
    "text/plain",
    "content-length: ",
    "transfer-encoding: ",
    "chunked",
    "0\r\n\r\n",
    "expect: 100-continue\r\n",
    "connection: close\r\n",
    "stream-closed: true\r\n",
    "stream-seq: ",
    "stream-ttl: ",
    "stream-expires-at: ",
    "2030-01-01T00:00:00Z",
    "stream-forked-from: ",
    "stream-fork-offset: ",
    "stream-fork-sub-offset: ",
    "producer-id: ",
    "producer-epoch: ",
    "producer-seq: ",
    "if-none-match: ",
    "headwater-retain-age: ",
    "x-request-id: ",
    "?offset=",
    "&offset=",
    "&live=sse",
    "&live=long-poll",
    "&cursor=",
    "now",
    "-1",
    "%00",
    "%2F",
    "%",
    "/",
    "//",
    "/__ds/subscriptions/a",
    "/streams",
    "/claim",
    "/ack",
    "/release",
    "authorization: Bearer a\r\n",
    "last-event-id: ",
    "stream-expected-offset: ",
    "000000000000000a_0123abcd",
    "\"type\":\"webhook\"",
    "\"type\":\"pull-wake\"",
    "\"wake_stream\":\"w\"",
    "\"webhook\":{\"url\":\"http://a\"}",
    "\"pattern\":\"**\"",
    "\"streams\":[\"a\"]",
    "\"lease_ttl_ms\":",
    "\"acks\":[{\"stream\":\"a\",\"offset\":\"-1\"}]",
    "0",
    "1",
    "9007199254740991",
    "18446744073709551615",
    "18446744073709551616",
    "-",
    "+",
    "e",
    ".",
    "[",
    "]",
    "{",
    "}",
    ",",
    ":",
    "\"",
    "\\",
    "\\u",
    "\\ud800",
    "null",
    "true",
    "false",
    " ",
    "\t",
    "\0",
    "\u{feff}",
    "\u{2028}",
    "\u{1f600}",
];

/// So many mutations are tried however little time there is.
const AT_LEAST: u64 = 1_000;

struct Fuzzer {
    random: u64,
    inputs: Vec<Vec<u8>>,
    seen: BTreeSet<Trace>,
}

impl Fuzzer {
    /// SplitMix64: good enough to choose mutations.
    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut value = self.random;
        value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((value ^ (value >> 31)) % limit.max(1) as u64) as usize
    }

    fn next(&mut self) -> Vec<u8> {
        let which = self.below(self.inputs.len());
        let mut input = self.inputs[which].clone();
        for _ in 0..1 + self.below(6) {
            let at = self.below(input.len() + 1);
            let end = (at + self.below(16)).min(input.len());
            match self.below(8) {
                0 if at < input.len() => input[at] ^= 1 << self.below(8),
                1 if at < input.len() => input[at] = self.below(256) as u8,
                2 => drop(input.drain(at..end)),
                3 => {
                    let part = input[at..end].to_vec();
                    let times = 1 + self.below(8);
                    input.splice(at..at, part.repeat(times));
                }
                4 => {
                    let other = self.below(self.inputs.len());
                    let other = self.inputs[other].clone();
                    let from = self.below(other.len() + 1);
                    input.splice(at.., other[from..].iter().copied());
                }
                _ => {
                    let word = WORDS[self.below(WORDS.len())];
                    input.splice(at..end, word.bytes());
                }
            }
        }
        input.truncate(4096);
        input
    }
}

/// Runs inputs through `check`, which panics at a finding.
fn fuzz(target: &str, check: impl Fn(&[u8]) -> Trace) {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/fuzz").join(target);
    let mut files: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let inputs: Vec<Vec<u8>> = files.iter().map(|file| fs::read(file).unwrap()).collect();
    assert!(!inputs.is_empty(), "{} is empty", folder.display());

    let env = Env::real();
    let seconds =
        std::env::var("HEADWATER_FUZZ_SECONDS").ok().map(|n| n.parse().expect("a number of seconds"));
    // Another way each time when somebody has time, the same one in the test command.
    let random = if seconds.is_some() { env.entropy.u64() } else { 1 };
    let end = env.clock.monotonic() + Duration::from_secs(seconds.unwrap_or(1));
    let mut fuzzer = Fuzzer { random, inputs: Vec::new(), seen: BTreeSet::new() };
    let mut runs = 0u64;
    let mut run = |fuzzer: &mut Fuzzer, input: Vec<u8>| {
        runs += 1;
        match catch_unwind(AssertUnwindSafe(|| check(&input))) {
            Ok(trace) => {
                if fuzzer.seen.insert(trace) {
                    fuzzer.inputs.push(input);
                }
            }
            Err(panic) => {
                let file = folder.join(format!("found-{:016x}", fuzzer.random));
                fs::write(&file, &input).unwrap();
                eprintln!("a finding, kept as {}: {:?}", file.display(), String::from_utf8_lossy(&input));
                resume_unwind(panic);
            }
        }
    };
    inputs.into_iter().for_each(|input| run(&mut fuzzer, input));
    let begun = fuzzer.seen.len();
    let mut mutations = 0;
    while env.clock.monotonic() < end || mutations < AT_LEAST {
        mutations += 1;
        let input = fuzzer.next();
        run(&mut fuzzer, input);
    }
    println!(
        "{target}: {runs} inputs, {} ways through the code, {begun} of them by the files",
        fuzzer.seen.len()
    );
    assert!(fuzzer.seen.len() > begun, "the mutations lead nowhere");
}
