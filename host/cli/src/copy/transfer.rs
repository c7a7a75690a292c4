//! Moves the data of one stream, and remembers how far the two sides are equal.

use super::Run;
use super::destination::{Destination, REMEDY};
use super::progress::State;
use super::reader::Reader;
use super::settings::{Settings, is_headwater};
use anyhow::{Result, bail};
use headwater_client::{CloseReason, Expiry, Metadata, Stream};
use std::time::Duration;

pub(crate) struct Transfer {
    source: Reader,
    destination: Destination,
    /// Where the source began when it was first read, if it had been trimmed.
    earliest_offset: Option<String>,
    pub source_expiry: Expiry,
    pub copy_ttl: Option<Duration>,
    is_copy_on_headwater: bool,
    /// The source's close reason, if the destination is a server that has no reasons.
    pub dropped_reason: Option<CloseReason>,
}

impl Transfer {
    /// Starts at the beginning of both streams.
    pub(crate) fn new(source: Reader, destination: Stream, settings: &Settings) -> Transfer {
        Transfer {
            source,
            destination: Destination::new(destination, &settings.source),
            earliest_offset: settings.source.earliest_offset.clone(),
            source_expiry: settings.source.expiry.clone(),
            copy_ttl: match settings.copy.expiry {
                Expiry::Ttl(seconds) => Some(Duration::from_secs(seconds)),
                _ => None,
            },
            is_copy_on_headwater: is_headwater(&settings.copy),
            dropped_reason: None,
        }
    }

    /// Whether a check may go on from the known offsets, instead of comparing all data again.
    ///
    /// Only Headwater rejects the offsets of an earlier stream with the same name. After a trim, the offsets are
    /// all that aligns the two sides.
    pub(crate) fn can_resume(&self, Settings { source, copy }: &Settings) -> bool {
        is_headwater(source)
            && (is_headwater(copy) || self.was_trimmed(source))
            && copy.next_offset.as_str() >= self.destination.offset()
    }

    /// Whether the source has lost its start since the transfer began.
    pub(crate) fn was_trimmed(&self, source: &Metadata) -> bool {
        source.earliest_offset != self.earliest_offset
    }

    /// With `checks_end`, also makes sure that the destination has nothing beyond the source's data.
    pub(crate) async fn copy(&mut self, run: &Run, checks_end: bool) -> Result<State> {
        // Reading restarts a TTL. The source was just read, so its copy must not expire first.
        let checks_end = checks_end || self.copy_ttl.is_some();
        loop {
            // Another run can be ahead of this one. Only a later read of the source tells that from other data.
            let was_ahead = self.is_destination_ahead();
            let records = self.source.next(run).await?;
            if records.is_empty() && was_ahead && self.is_destination_ahead() {
                return Err(self.destination.surplus());
            }
            // A close with a reason goes alone, so that a destination without reasons still gets the data.
            let closes =
                self.source.is_caught_up() && self.source.is_closed() && self.source.close_reason().is_none();
            self.destination.write(run, records, closes).await?;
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
            return Ok(State::Open);
        }
        self.close_destination().await?;
        Ok(State::Closed)
    }

    /// The first close wins, so another reason cannot be corrected.
    async fn close_destination(&mut self) -> Result<()> {
        let wanted = self.source.close_reason();
        let kept = self.destination.close(wanted.clone()).await?;
        match (kept, wanted) {
            (None, None) => {}
            (Some(kept), Some(wanted)) if kept == wanted => {}
            (None, Some(wanted)) if !self.is_copy_on_headwater => self.dropped_reason = Some(wanted),
            (None, Some(wanted)) => {
                bail!("the destination is closed without a reason, but the source as {wanted}; {REMEDY}")
            }
            (Some(kept), Some(wanted)) => {
                bail!("the destination is closed as {kept}, but the source as {wanted}; {REMEDY}")
            }
            (Some(kept), None) => {
                bail!("the destination is closed as {kept}, but the source without a reason; {REMEDY}")
            }
        }
        Ok(())
    }

    fn is_destination_ahead(&self) -> bool {
        self.destination.has_unmatched() || (self.destination.is_closed() && !self.source.is_closed())
    }
}
