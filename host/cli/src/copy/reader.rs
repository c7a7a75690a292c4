//! Reads a stream in batches of bounded size, even from a server that sends all of it in one response.

use super::Run;
use super::format::{Decoder, Format};
use super::retry::Retry;
use super::side::Side;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_client::internal::Download;
use headwater_client::{CloseReason, ErrorKind, START, Stream};

/// The usual size of a batch. A JSON message is never split, so it can make one larger.
pub(crate) const BATCH_BYTES: usize = 2 << 20;
/// The most that a stream may hold without a slot.
const SMALL_BYTES: usize = 256 << 10;

pub(crate) struct Reader {
    side: Side,
    stream: Stream,
    format: Format,
    /// Where the current response begins, or else the next.
    offset: String,
    response: Option<(Download, Decoder)>,
    replay: Replay,
    /// The result of `prefetch`, until `next` returns it.
    prefetched: Option<Bytes>,
    is_caught_up: bool,
    is_closed: bool,
    close_reason: Option<CloseReason>,
}

impl Reader {
    pub(crate) fn new(side: Side, stream: Stream, format: Format) -> Reader {
        let offset = START.to_owned();
        let replay = Replay::at(START);
        Reader {
            side,
            stream,
            format,
            offset,
            response: None,
            replay,
            prefetched: None,
            is_caught_up: false,
            is_closed: false,
            close_reason: None,
        }
    }

    /// Reads the next records early.
    pub(crate) async fn prefetch(&mut self, run: &Run) -> Result<()> {
        self.prefetched = Some(self.next(run).await?);
        Ok(())
    }

    /// Whether the prefetched records are few, and reach the end of the stream.
    pub(crate) fn is_small(&self) -> bool {
        self.is_caught_up && self.prefetched.as_ref().is_some_and(|records| records.len() <= SMALL_BYTES)
    }

    /// Returns the next records. There are none only if a request made by this call or its prefetch found none.
    pub(crate) async fn next(&mut self, run: &Run) -> Result<Bytes> {
        if let Some(records) = self.prefetched.take() {
            return Ok(records);
        }

        let side = self.side;
        let mut records = Vec::new();
        let mut retry = Retry::new(&run.env);
        let mut has_requested = false;
        self.is_caught_up = false;

        while records.len() < BATCH_BYTES {
            let Some((download, decoder)) = &mut self.response else {
                self.request().await?;
                has_requested = true;
                continue;
            };
            let piece = match download.read().await {
                Ok(piece) => piece,
                Err(error)
                    if error.kind() == ErrorKind::Interrupted && retry.wait(run.retry_timeout).await =>
                {
                    self.response = None;
                    self.offset = self.replay.rewind();
                    continue;
                }
                Err(error) => return Err(side.failure(error)),
            };

            let decoded = match &piece {
                Some(piece) => decoder.push(piece),
                None => decoder.finish(),
            };
            let decoded = decoded.with_context(|| format!("cannot read the {side}"))?;
            let has_advanced = download.next_offset != self.offset;
            ensure!(
                has_advanced || decoded.is_empty(),
                "the {side} ignores offsets; check any cache before it"
            );
            records.extend_from_slice(self.replay.unseen(&decoded).with_context(|| replaced(side))?);
            if piece.is_some() {
                continue;
            }

            self.end_response()?;
            if !records.is_empty() || (self.is_caught_up && has_requested) {
                break;
            }
            if !self.is_caught_up && !has_advanced {
                ensure!(
                    retry.wait(run.retry_timeout).await,
                    "the {side} does not confirm where the stream ends"
                );
            }
            self.is_caught_up = false;
        }

        Ok(records.into())
    }

    async fn request(&mut self) -> Result<()> {
        let download = Download::start(&self.stream, &self.offset).await;
        let download = download.map_err(|error| self.side.failure(error))?;
        ensure!(self.offset == START || download.next_offset >= self.offset, replaced(self.side));
        self.response = Some((download, Decoder::new(self.format)));
        Ok(())
    }

    fn end_response(&mut self) -> Result<()> {
        let Some((download, _)) = self.response.take() else { return Ok(()) };
        (self.is_caught_up, self.is_closed) =
            (download.is_up_to_date || download.is_closed, download.is_closed);
        self.close_reason = download.close_reason;
        if self.replay.is_behind() {
            ensure!(!self.is_caught_up, replaced(self.side));
            self.offset = download.next_offset;
        } else {
            self.skip_to(download.next_offset);
        }
        Ok(())
    }

    /// Continues at another offset. The reader must be caught up.
    pub(crate) fn skip_to(&mut self, offset: String) {
        self.replay = Replay::at(&offset);
        self.offset = offset;
    }

    /// The end of the stream, if the reader is caught up.
    pub(crate) fn offset(&self) -> &str {
        &self.offset
    }

    /// Whether the last records ended the stream as it was then.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }

    /// Whether the reader has reached the end of a closed stream.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Why the stream was closed, once the reader has reached its end.
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.close_reason.clone()
    }
}

fn replaced(side: Side) -> String {
    format!("the {side} was trimmed or replaced while it was read; repeat the command to compare the streams")
}

/// There is no offset within a response. After one breaks off, it is read again and the known part is dropped.
struct Replay {
    offset: String,
    /// The records after `offset` that were passed on.
    returned: Digest,
    /// Those that the current attempt has received.
    received: Digest,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Digest {
    length: u64,
    checksum: u32,
}

impl Digest {
    fn add(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.checksum = headwater_node_store::crc32c_append(self.checksum, bytes);
    }
}

impl Replay {
    fn at(offset: &str) -> Replay {
        Replay { offset: offset.to_owned(), returned: Digest::default(), received: Digest::default() }
    }

    /// Starts another attempt, and returns its offset.
    fn rewind(&mut self) -> String {
        self.received = Digest::default();
        self.offset.clone()
    }

    fn is_behind(&self) -> bool {
        self.received.length < self.returned.length
    }

    /// The new part of `records`, or `None` if the known part has changed.
    fn unseen<'a>(&mut self, records: &'a [u8]) -> Option<&'a [u8]> {
        let missing = self.returned.length - self.received.length;
        let (known, new) = records.split_at(missing.min(records.len() as u64) as usize);
        self.received.add(known);
        if !self.is_behind() {
            if self.received != self.returned {
                return None;
            }
            self.received.add(new);
            self.returned = self.received;
        }
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_response_yields_only_new_data() {
        let mut replay = Replay::at("7");
        assert_eq!(replay.unseen(b"abc"), Some(&b"abc"[..]));
        assert_eq!(replay.rewind(), "7");
        assert_eq!(replay.unseen(b"a"), Some(&b""[..]));
        assert!(replay.is_behind());
        assert_eq!(replay.unseen(b"bcd"), Some(&b"d"[..]));
        replay.rewind();
        assert_eq!(replay.unseen(b"bcdef"), None);
    }
}
