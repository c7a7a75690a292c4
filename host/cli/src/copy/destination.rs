//! Extends a destination stream, so that it stays a prefix of its source.
//!
//! What the stream already holds is compared and never written again. Each append is conditional on the stream's
//! length, so it takes effect at most once, even if a killed run left it in flight or another run sends it too.

use super::Run;
use super::format::Format;
use super::reader::{BATCH_BYTES, Reader};
use super::retry::Retry;
use super::side::Side;
use crate::output::format::byte_size;
use anyhow::{Result, anyhow, bail, ensure};
use bytes::{Buf, Bytes};
use headwater_client::{AppendOptions, CloseReason, CreateOptions, Error, ErrorKind, Metadata, Stream};
use std::time::Duration;

pub(crate) const REMEDY: &str =
    "choose another TO, or delete the destination stream if you do not need its data";
/// How long a conflicting append may take to become readable.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Destination {
    stream: Stream,
    format: Format,
    reader: Reader,
    /// Records that were read from the stream and are not yet compared.
    unmatched: Bytes,
    /// The number of bytes or messages that are known to equal the source's.
    position: u64,
    /// Lowered whenever the server rejects a body as too large.
    batch_bytes: usize,
    is_source_trimmed: bool,
}

impl Destination {
    pub(crate) fn new(stream: Stream, source: &Metadata) -> Destination {
        let format = Format::of(&source.content_type);
        Destination {
            reader: Reader::new(Side::Destination, stream.clone(), format),
            stream,
            format,
            unmatched: Bytes::new(),
            position: 0,
            batch_bytes: BATCH_BYTES,
            is_source_trimmed: source.earliest_offset.is_some(),
        }
    }

    /// Makes the stream continue with `records`. With `closes`, an append of the last one also closes it.
    pub(crate) async fn write(&mut self, run: &Run, mut records: Bytes, closes: bool) -> Result<()> {
        while !records.is_empty() {
            let length = self.write_some(run, &records, closes).await?;
            self.position += self.format.count(&records[..length]);
            records.advance(length);
        }
        Ok(())
    }

    /// Matches or appends the first of `records`, and returns their length.
    async fn write_some(&mut self, run: &Run, records: &Bytes, closes: bool) -> Result<usize> {
        let mut retry = Retry::new(&run.env);
        // An outage must not use up the time for a conflict.
        let mut conflict = Retry::new(&run.env);
        let mut limit = self.batch_bytes;
        loop {
            // Reading before every append also finds other writers, and a TO that is FROM under another URL.
            self.look_ahead(run).await?;
            if self.has_unmatched() {
                return self.compare(run, records);
            }
            ensure!(!self.is_closed(), "the destination is closed, but the source has more data; {REMEDY}");

            let batch = records.slice(..self.format.fit(records, limit));
            let Err(error) = self.append(&batch, closes && batch.len() == records.len()).await else {
                run.progress.copied_bytes.update(|count| count + batch.len() as u64);
                return Ok(batch.len());
            };

            let can_split = self.format.fit(&batch, batch.len() / 2) < batch.len();
            match (error.kind(), error.status()) {
                (_, Some(413)) if can_split => (limit, self.batch_bytes) = (batch.len() / 2, batch.len() / 2),
                // One message may be at fault, or be too deep to fit in an array.
                (_, Some(400)) if can_split && self.format == Format::Json => limit = batch.len() / 2,
                (_, Some(413)) => bail!(
                    "{} ({}) exceeds the destination's limit on a body; raise that limit and repeat the command",
                    self.format.describe(self.position),
                    byte_size(batch.len() as u64)
                ),
                (ErrorKind::Conflict | ErrorKind::Closed, _) => ensure!(
                    conflict.wait(CONFLICT_TIMEOUT).await,
                    "the destination rejects the append, perhaps for another writer's Stream-Seq: {error}; {REMEDY}"
                ),
                (ErrorKind::Interrupted | ErrorKind::Unavailable, _)
                    if retry.wait(run.retry_timeout).await => {}
                _ => {
                    return Err(failure(error).context(format!("at {}", self.format.describe(self.position))));
                }
            }
        }
    }

    async fn append(&mut self, batch: &Bytes, closes: bool) -> Result<(), Error> {
        // Every server has `Stream-Seq`, so runs exclude each other by sending the position at which they start.
        // The `!` sorts before anything that an application sends later. The offset also excludes other writers,
        // on servers that support it.
        let seq = format!("!{:020}", self.position);
        let options = AppendOptions::default().seq(seq).expected_offset(self.reader.offset()).close(closes);
        let offset = self.stream.append_with(self.format.body(batch), options).await?;
        self.reader.skip_to(offset);
        Ok(())
    }

    fn compare(&mut self, run: &Run, records: &[u8]) -> Result<usize> {
        let (length, held) = self.format.compare(records, &self.unmatched).map_err(|index| {
            let place = self.format.describe(self.position + index);
            self.refusal(&format!("the destination holds other data: {place} differs from the source"))
        })?;
        // An idle stream must not keep its buffer.
        self.unmatched =
            if held < self.unmatched.len() { self.unmatched.slice(held..) } else { Bytes::new() };
        run.progress.add_matched(length as u64);
        Ok(length)
    }

    /// Reads on, unless there are records left to compare.
    pub(crate) async fn look_ahead(&mut self, run: &Run) -> Result<()> {
        if self.unmatched.is_empty() {
            self.unmatched = self.reader.next(run).await?;
        }
        Ok(())
    }

    /// The offset up to which the stream was read or written.
    pub(crate) fn offset(&self) -> &str {
        self.reader.offset()
    }

    pub(crate) fn has_unmatched(&self) -> bool {
        !self.unmatched.is_empty()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.reader.is_closed()
    }

    /// Closes the stream unless it is closed, and returns the reason that it has.
    pub(crate) async fn close(&self, reason: Option<CloseReason>) -> Result<Option<CloseReason>> {
        if self.is_closed() {
            return Ok(self.reader.close_reason());
        }
        match self.stream.close_copy(reason).await {
            Ok(closure) => Ok(closure.reason),
            Err(error) if error.kind() == ErrorKind::Unsupported => bail!(
                "the destination cannot store the close reason yet, so the copy stays open: {error}; \
                 finalize the destination's upgrade and repeat the command"
            ),
            Err(error) => Err(failure(error)),
        }
    }

    /// The error for a stream that goes on, or is closed, where its source ends.
    pub(crate) fn surplus(&self) -> anyhow::Error {
        if !self.has_unmatched() {
            return anyhow!("the destination is closed, but the source is open; {REMEDY}");
        }
        let place = self.format.describe(self.position);
        let cause = format!("the destination holds other data: {place} is missing from the source");
        if self.is_source_trimmed {
            return self.refusal(&cause);
        }
        // After a cut-over, this is the live stream.
        anyhow!("{cause}; keep it if writers have moved there, and otherwise choose another TO")
    }

    fn refusal(&self, cause: &str) -> anyhow::Error {
        let trimmed =
            if self.is_source_trimmed { ", which may have been trimmed since an earlier copy" } else { "" };
        anyhow!("{cause}{trimmed}; {REMEDY}")
    }
}

fn failure(error: Error) -> anyhow::Error {
    Side::Destination.failure(error)
}

/// Creates the stream with the settings of `source`, unless it exists.
pub(crate) async fn head_or_create(stream: &Stream, source: &Metadata) -> Result<Metadata> {
    match Side::Destination.head(stream).await {
        Err(error) if error.cause.kind() == ErrorKind::NotFound => {}
        found => return Ok(found?),
    }
    match stream.create_with_options(&source.content_type, CreateOptions::copy_of(source)).await {
        // Another run may have created and closed it meanwhile.
        Err(error) if error.status() == Some(409) => stream.head().await.map_err(|_| failure(error)),
        Err(error) => Err(failure(error)),
        // The server may have added a default, or ignored the retention limits.
        Ok(_) => stream.head().await.map_err(failure),
    }
}
