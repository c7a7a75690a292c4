//! Splits input into one record per line.

use anyhow::{Context, Result, ensure};
use headwater_node_env::Env;
use headwater_node_protocol::json::{is_utf16, strip_bom};
use headwater_node_protocol::limits::MAX_BODY;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio_util::sync::CancellationToken;

const BUFFER_BYTES: usize = 512 << 10;
/// How long a cutoff waits for the rest of a line.
const LINE_GRACE: Duration = Duration::from_millis(200);

pub(crate) struct Lines<R> {
    env: Env,
    input: BufReader<R>,
    json: bool,
    cutoff: CancellationToken,
    number: u64,
    line: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    /// `cutoff` ends the input early, after the line that is being read.
    pub(crate) fn new(env: Env, input: R, json: bool, cutoff: CancellationToken) -> Self {
        let input = BufReader::with_capacity(BUFFER_BYTES, input);
        Lines { env, input, json, cutoff, number: 0, line: Vec::new() }
    }

    /// The next record and its line number. For JSON, blank lines are skipped.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, &[u8])>> {
        loop {
            self.line.clear();
            if !self.cutoff.is_cancelled() {
                self.read_line().await?;
            }
            if self.line.is_empty() {
                if self.cutoff.is_cancelled() {
                    note!("warning: stopped after line {}, before the end of the input", self.number);
                }
                return Ok(None);
            }
            self.number += 1;
            if !self.record().with_context(|| format!("stopped before line {}", self.number))?.is_empty() {
                return Ok(Some((self.number, self.record()?)));
            }
        }
    }

    async fn read_line(&mut self) -> Result<()> {
        let mut input = (&mut self.input).take(MAX_BODY as u64 + 1);
        let deadline = async {
            self.cutoff.cancelled().await;
            self.env.clock.sleep(LINE_GRACE).await;
        };
        // A cancelled read leaves the unfinished line in the buffer.
        tokio::select! {
            biased;
            read = input.read_until(b'\n', &mut self.line) => read.map(drop).context("cannot read the input"),
            () = deadline => Ok(()),
        }
    }

    fn record(&self) -> Result<&[u8]> {
        ensure!(self.line.len() <= MAX_BODY, "it exceeds the {} MiB limit", MAX_BODY >> 20);
        Ok(if self.json { json_text(&self.line)?.trim_ascii_end() } else { &self.line })
    }
}

/// JSON input without its byte order mark.
pub(crate) fn json_text(input: &[u8]) -> Result<&[u8]> {
    ensure!(!is_utf16(input), "the input is UTF-16; save it as UTF-8");
    Ok(strip_bom(input))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn records(input: &[u8], json: bool) -> Result<Vec<String>> {
        let mut lines = Lines::new(Env::real(), input, json, CancellationToken::new());
        let mut records = Vec::new();
        while let Some((number, record)) = lines.next().await? {
            records.push(format!("{number}:{}", str::from_utf8(record)?));
        }
        Ok(records)
    }

    #[tokio::test]
    async fn only_json_loses_blank_lines_and_the_byte_order_mark() {
        let input = "\u{feff}[1]\r\n\n2".as_bytes();
        assert_eq!(records(input, true).await.unwrap(), ["1:[1]", "3:2"]);
        assert_eq!(records(input, false).await.unwrap(), ["1:\u{feff}[1]\r\n", "2:\n", "3:2"]);
        let error = format!("{:#}", records(b"1\n\xff\xfe3\0", true).await.unwrap_err());
        assert!(error.starts_with("stopped before line 2") && error.contains("UTF-16"), "{error}");
    }

    #[test]
    fn the_client_has_the_limits_of_the_server() {
        use headwater_client::internal as client;
        assert_eq!(
            (client::MAX_BODY, client::MAX_DEPTH),
            (MAX_BODY, headwater_node_protocol::limits::MAX_DEPTH)
        );
    }
}
