//! Copies one stream.

use super::Run;
use super::destination::Destination;
use super::format::Format;
use super::reader::Reader;
use super::side::{Failure, Side};
use anyhow::{Result, bail, ensure};
use headwater_client::{Expiry, Metadata};
use headwater_metadata::has_dot_segment;

pub struct Job {
    pub source_path: String,
    destination_path: String,
    is_listed: bool,
    transfer: Option<Box<Transfer>>,
}

/// The state of a source after everything in it was copied.
pub enum Outcome {
    Open,
    Closed,
    /// Deleted or expired, with no copy that would outlive it for good.
    Gone,
}

struct Transfer {
    metadata: Metadata,
    source: Reader,
    destination: Destination,
}

impl Job {
    pub fn new(source_path: String, destination_path: String, is_listed: bool) -> Job {
        Job { source_path, destination_path, is_listed, transfer: None }
    }

    /// Copies what the source holds now.
    pub async fn catch_up(&mut self, run: &Run, is_last: bool) -> Result<Outcome> {
        let error = match self.open_and_copy(run, is_last).await {
            Err(error) if error.downcast_ref::<Failure>().is_some_and(Failure::is_source_gone) => error,
            result => return result,
        };
        match &self.transfer {
            None if self.is_listed => Ok(Outcome::Gone),
            None => Err(error),
            Some(transfer) if transfer.metadata.expiry != Expiry::Never => Ok(Outcome::Gone),
            Some(_) => {
                bail!("the source was deleted; its copy remains, so delete that if you do not need it")
            }
        }
    }

    async fn open_and_copy(&mut self, run: &Run, is_last: bool) -> Result<Outcome> {
        if let Some(transfer) = &mut self.transfer {
            return transfer.copy(run, is_last).await;
        }
        let transfer = Box::new(self.open(run).await?);
        let outcome = self.transfer.insert(transfer).copy(run, true).await?;
        run.progress.reached.update(|count| count + 1);
        Ok(outcome)
    }

    async fn open(&self, run: &Run) -> Result<Transfer> {
        // Cluster version 14 stores such names. The destination would resolve them, perhaps to outside TO.
        ensure!(!has_dot_segment(&self.destination_path), "its name has a `.` or `..` segment");
        let stream = run.source.stream_at(self.source_path.clone());
        let metadata = stream.head().await.map_err(|error| Side::Source.failure(error))?;
        let destination = Destination::open(run, &self.destination_path, &metadata).await?;
        let source = Reader::new(Side::Source, stream, Format::of(&metadata.content_type));
        Ok(Transfer { metadata, source, destination })
    }
}

impl Transfer {
    /// With `checks_end`, also makes sure that the destination has nothing beyond the source's data.
    async fn copy(&mut self, run: &Run, checks_end: bool) -> Result<Outcome> {
        // Reading restarts a TTL. The source was just read, so its copy must not expire first.
        let checks_end = checks_end || matches!(self.metadata.expiry, Expiry::Ttl(_));
        loop {
            // Another run can be ahead of this one. Only a later read of the source tells that from other data.
            let was_ahead = self.is_destination_ahead();
            let records = self.source.next(run).await?;
            if records.is_empty() && was_ahead && self.is_destination_ahead() {
                return Err(self.destination.surplus());
            }
            self.destination.write(run, records).await?;
            if !self.source.is_caught_up() {
                continue;
            }
            if checks_end || self.source.is_closed() {
                self.destination.look_ahead(run).await?;
            }
            if !self.is_destination_ahead() {
                break;
            }
        }
        if !self.source.is_closed() {
            return Ok(Outcome::Open);
        }
        self.destination.close().await?;
        Ok(Outcome::Closed)
    }

    fn is_destination_ahead(&self) -> bool {
        self.destination.has_unmatched() || (self.destination.is_closed() && !self.source.is_closed())
    }
}
