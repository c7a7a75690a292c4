//! Keeps one name at the destination equal to one at the source, while streams come and go under both.

use super::destination::head_or_create;
use super::format::Format;
use super::progress::State;
use super::reader::Reader;
use super::settings::{Settings, is_headwater, may_have_expired};
use super::side::{Failure, Side};
use super::transfer::Transfer;
use super::{Run, yjs};
use crate::paths;
use anyhow::{Result, bail, ensure};
use headwater_client::Expiry;
use headwater_node_metadata::has_dot_segment;
use std::time::Duration;
use tokio::sync::SemaphorePermit;

pub(crate) struct Job {
    pub source_path: String,
    destination_path: String,
    spelling: Spelling,
    /// Makes the second copy of a name that is [`Spelling::Ambiguous`].
    twin: Option<Box<Job>>,
    /// Dropped after any failure, which can leave records read but not written.
    transfer: Option<Box<Transfer>>,
    last_read: Option<LastRead>,
    pub has_found_source: bool,
    warnings: Vec<String>,
}

/// Headwater takes equivalent spellings of a name for one stream, and other servers may not.
pub(crate) enum Spelling {
    Unique,
    /// A listing does not tell whether the application uses the escaped path or this one.
    Ambiguous {
        unescaped_path: String,
    },
    /// Another selected stream has an equivalent name.
    Shared {
        other_path: String,
    },
}

/// Tells a source that has expired from one that was deleted.
struct LastRead {
    started: Duration,
    expiry: Expiry,
}

impl Job {
    pub(crate) fn new(source_path: String, destination_path: String, spelling: Spelling) -> Job {
        Job {
            source_path,
            destination_path,
            spelling,
            twin: None,
            transfer: None,
            last_read: None,
            has_found_source: false,
            warnings: Vec::new(),
        }
    }

    /// Copies what the source holds now. With `is_check`, also makes sure that what was copied earlier still holds.
    pub(crate) async fn catch_up(&mut self, run: &Run, is_check: bool) -> Result<State> {
        if self.transfer.is_none() && yjs::is_snapshot(run, &self.source_path).await? {
            self.has_found_source = true;
            return Ok(State::Skipped);
        }

        let state = self.reconcile(run, is_check).await?;
        if let Some(twin) = &mut self.twin {
            twin.reconcile(run, is_check).await?;
        }
        Ok(state)
    }

    /// Whether the copy has used up half of its TTL.
    pub(crate) fn needs_renewal(&self, now: Duration) -> bool {
        let (Some(transfer), Some(read)) = (&self.transfer, &self.last_read) else { return false };
        transfer.copy_ttl.is_some_and(|ttl| now - read.started >= ttl / 2)
    }

    /// Frees the memory that a renewal does not need.
    pub(crate) fn finish(&mut self) {
        self.transfer.take_if(|transfer| transfer.copy_ttl.is_none());
    }

    async fn reconcile(&mut self, run: &Run, is_check: bool) -> Result<State> {
        let mut result = self.copy(run, is_check).await;
        if failure(&result).is_some_and(Failure::may_be_stale) {
            result = self.copy(run, is_check).await;
        }
        if failure(&result).is_some_and(Failure::is_source_gone)
            && (self.has_found_source || run.skips_missing)
        {
            self.check_leftover(run).await?;
            return Ok(State::Gone);
        }
        result
    }

    async fn copy(&mut self, run: &Run, is_check: bool) -> Result<State> {
        // Waiting any later could let a new copy expire, or leave a response half read.
        let mut slot = Some(run.slots.acquire().await?);
        let started = run.env.clock.monotonic();
        let checks_end = is_check || self.transfer.is_none();
        let mut transfer = match self.transfer.take() {
            Some(transfer) if !is_check => transfer,
            previous => self.open(run, previous, &mut slot).await?,
        };
        let state = transfer.copy(run, checks_end).await?;
        if let Some(reason) = &transfer.dropped_reason {
            self.warn(format!("is closed without the reason `{reason}`, because its server has no reasons"));
        }
        self.last_read = Some(LastRead { started, expiry: transfer.source_expiry.clone() });
        self.transfer = Some(transfer);
        Ok(state)
    }

    async fn open(
        &mut self,
        run: &Run,
        previous: Option<Box<Transfer>>,
        slot: &mut Option<SemaphorePermit<'_>>,
    ) -> Result<Box<Transfer>> {
        // Cluster version 14 stores such names. The destination would resolve them, perhaps to outside TO.
        ensure!(!has_dot_segment(&self.destination_path), "its name has a `.` or `..` segment");
        let from = run.source.stream_at(self.source_path.clone());
        let source = Side::Source.head(&from).await?;
        self.has_found_source = true;
        yjs::check_updates(run, &self.source_path, &self.destination_path, &source).await?;

        let mut reader = Reader::new(Side::Source, from, Format::of(&source.content_type));
        if previous.is_none() {
            reader.prefetch(run).await?;
        }
        if reader.is_small() {
            *slot = None;
        }

        let to =
            run.destination.stream_at(self.destination_path.clone()).with_content_type(&source.content_type);
        let settings = Settings { copy: head_or_create(&to, &source).await?, source };
        self.apply_spelling(&settings)?;

        let resumed = previous.filter(|transfer| transfer.can_resume(&settings));
        settings.check(self.last_read.as_ref().map(|read| &read.expiry), resumed.is_some())?;
        for difference in settings.differences() {
            self.warn(difference);
        }
        if resumed.as_ref().is_some_and(|it| it.was_trimmed(&settings.source)) && !settings.shares_retention()
        {
            self.warn("keeps data that was trimmed from its source".to_owned());
        }
        Ok(resumed.unwrap_or_else(|| Box::new(Transfer::new(reader, to, &settings))))
    }

    fn apply_spelling(&mut self, Settings { source, copy }: &Settings) -> Result<()> {
        match &self.spelling {
            Spelling::Shared { other_path } if is_headwater(copy) && !is_headwater(source) => bail!(
                "the destination takes this name and {} for one stream; copy one of them to another name",
                paths::display(other_path)
            ),
            Spelling::Ambiguous { unescaped_path } if !is_headwater(copy) && self.twin.is_none() => {
                let twin = Job::new(self.source_path.clone(), unescaped_path.clone(), Spelling::Unique);
                self.twin = Some(Box::new(twin));
                self.warn(format!(
                    "is also written as {}, because its server may tell the spellings apart; to choose one, pass --names FILE",
                    paths::display(unescaped_path)
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// Fails if the cut-over would bring a deleted stream back. A copy may expire later than its source.
    async fn check_leftover(&self, run: &Run) -> Result<()> {
        let copy =
            match Side::Destination.head(&run.destination.stream_at(self.destination_path.clone())).await {
                Err(failure) if failure.is_gone() => return Ok(()),
                found => found?,
            };
        let (expiry, idle) = match &self.last_read {
            Some(read) => (&read.expiry, run.env.clock.monotonic() - read.started),
            None => (&copy.expiry, Duration::MAX),
        };
        ensure!(
            copy.expiry != Expiry::Never && may_have_expired(expiry, idle, run.env.now_ms()),
            "the source was deleted; its copy {} remains, so delete that if you do not need it",
            paths::display(&self.destination_path)
        );
        Ok(())
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            note!("warning: the destination {} {warning}", paths::display(&self.destination_path));
            self.warnings.push(warning);
        }
    }
}

fn failure(result: &Result<State>) -> Option<&Failure> {
    result.as_ref().err()?.downcast_ref()
}
