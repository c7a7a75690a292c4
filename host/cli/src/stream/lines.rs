//! Groups input lines into append bodies, without waiting for more input.

use anyhow::{Context, Result, anyhow, ensure};
use headwater_node_protocol::json::strip_bom;
use headwater_node_protocol::limits::{MAX_BODY, MAX_DEPTH};
use headwater_node_protocol::messages::Scan;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

/// Below the 1 MiB that proxies commonly allow in a body. A longer line is sent alone.
const BATCH_BYTES: usize = 512 << 10;

/// The body of one append.
pub struct Batch {
    pub first_line: u64,
    pub body: Vec<u8>,
}

pub struct Batcher<R> {
    input: BufReader<R>,
    json: bool,
    lines_read: u64,
}

impl<R: AsyncRead + Unpin> Batcher<R> {
    pub fn new(input: R, json: bool) -> Self {
        Batcher { input: BufReader::with_capacity(BATCH_BYTES, input), json, lines_read: 0 }
    }

    /// Waits for one line and adds those that arrived with it. Fails only after returning all earlier lines.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            let mut line = Vec::new();
            let mut input = (&mut self.input).take(MAX_BODY as u64 + 1);
            if input.read_until(b'\n', &mut line).await.context("cannot read the input")? == 0 {
                return Ok(None);
            }
            self.lines_read += 1;
            let first_line = self.lines_read;
            let body = self.build(line).with_context(|| format!("stopped before line {first_line}"))?;
            if !body.is_empty() {
                return Ok(Some(Batch { first_line, body }));
            }
        }
    }

    fn build(&mut self, mut line: Vec<u8>) -> Result<Vec<u8>> {
        ensure!(line.len() <= MAX_BODY, "it exceeds the {} MiB limit", MAX_BODY >> 20);
        if !self.json {
            self.add_buffered_lines(&mut line);
            return Ok(line);
        }
        let message = json_message(&line)?;
        if message.is_empty() || (!fits_in_array(message) && !message.starts_with(b"[")) {
            return Ok(message.to_vec());
        }
        // The server splits the outermost array into messages.
        let mut body = [b"[", message].concat();
        self.add_buffered_lines(&mut body);
        body.push(b']');
        Ok(body)
    }

    fn add_buffered_lines(&mut self, body: &mut Vec<u8>) {
        while let Some(end) = self.input.buffer().iter().position(|byte| *byte == b'\n')
            && body.len() + end + 2 < BATCH_BYTES
        {
            let line = &self.input.buffer()[..=end];
            match self.json.then(|| json_message(line)) {
                None => body.extend_from_slice(line),
                Some(Ok([])) => {}
                Some(Ok(message)) if fits_in_array(message) => {
                    body.push(b',');
                    body.extend_from_slice(message);
                }
                Some(_) => return,
            }
            self.input.consume(end + 1);
            self.lines_read += 1;
        }
    }
}

/// JSON input without its byte order mark.
pub fn json_text(input: &[u8]) -> Result<&[u8]> {
    ensure!(!matches!(input, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]), "the input is UTF-16; save it as UTF-8");
    Ok(strip_bom(input))
}

/// The JSON value on a line, or nothing if it is blank. Unchecked, `1,2` would be valid inside a batch.
fn json_message(line: &[u8]) -> Result<&[u8]> {
    let line = json_text(line)?.trim_ascii_end();
    if line.is_empty() {
        return Ok(line);
    }
    let value: &RawValue = serde_json::from_slice(line).map_err(|error| {
        anyhow!("expected one JSON value per line: {}", error.to_string().replace("at line 1 ", "at "))
    })?;
    Ok(value.get().as_bytes())
}

/// Whether a message stays within the server's limits inside an array.
fn fits_in_array(message: &[u8]) -> bool {
    let mut scan = Scan::default();
    let is_shallow = |byte: &u8| {
        scan.step(*byte);
        scan.depth < MAX_DEPTH
    };
    message.len() + 2 <= MAX_BODY && message.iter().all(is_shallow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    async fn bodies(input: &str, json: bool) -> Vec<String> {
        let (mut batcher, mut bodies) = (Batcher::new(input.as_bytes(), json), Vec::new());
        while let Some(batch) = batcher.next().await.unwrap() {
            bodies.push(String::from_utf8(batch.body).unwrap());
        }
        bodies
    }

    #[tokio::test]
    async fn each_json_line_is_one_message() {
        assert_eq!(bodies("\u{feff}\n[1,2]\r\n\n[]\n 1.0\n[3]", true).await, ["[[1,2],[],1.0]", "[[3]]"]);
        let deep = format!("{}1{}", "{\"a\":".repeat(MAX_DEPTH), "}".repeat(MAX_DEPTH));
        assert_eq!(bodies(&format!("1\n{deep}\n2\n"), true).await, ["[1]", &deep, "[2]"]);
    }

    #[tokio::test]
    async fn bytes_are_unchanged_and_batches_end_with_a_line() {
        let input = "\u{feff}a line\r\n\n".repeat(100_000);
        let bodies = bodies(&input, false).await;
        assert!(bodies.concat() == input && bodies.len() < 6);
        assert!(bodies.iter().all(|body| body.len() <= BATCH_BYTES && body.ends_with('\n')));
    }

    #[tokio::test]
    async fn an_invalid_line_stops_after_the_lines_before_it() {
        for (line, cause) in [(&b"3,4"[..], "at column 2"), (b"[3\n4]", "EOF"), (b"\xff\xfe3\0", "UTF-16")] {
            let input = [b"1\n\n2\n", line, b"\n5\n"].concat();
            let mut batcher = Batcher::new(&input[..], true);
            assert_eq!(batcher.next().await.unwrap().unwrap().body, b"[1,2]");
            let error = format!("{:#}", batcher.next().await.err().unwrap());
            assert!(error.starts_with("stopped before line 4") && error.contains(cause), "{error}");
        }
    }

    #[tokio::test]
    async fn a_partial_line_does_not_delay_the_batch() {
        let (mut writer, reader) = tokio::io::duplex(64);
        let mut batcher = Batcher::new(reader, false);
        for (input, body) in [("a\nb\nc", "a\nb\n"), ("d\n", "cd\n")] {
            writer.write_all(input.as_bytes()).await.unwrap();
            assert_eq!(batcher.next().await.unwrap().unwrap().body, body.as_bytes());
        }
    }
}
