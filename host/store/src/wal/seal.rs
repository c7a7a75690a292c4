//! Seals the WAL of a retired session so that it cannot acknowledge further records.
//!
//! The end of a WAL is its first unused sequence number, found by reading consecutive objects from the trim
//! point, never by listing. The seal is created there if absent, so either the owner or a sealer wins that
//! number. Seals are never deleted. File WALs are sealed in `folder`.
//!
//! A lost object must not be mistaken for the end. Each object records how far the WAL was durable when it
//! was written, which distinguishes a lost object from a concurrent upload that never completed.

use super::scan::{Contents, Scan, Slot};
use super::{Record, folder, format};
use crate::format::header::check_version;
use crate::layout;
use crate::request::create::Created;
use crate::{Kind, Store, StoreError};
use headwater_node_env::fail_point;
use headwater_node_metadata::{Session, WalFormat, WalSeq};

/// A sealed WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedLog {
    /// The session that wrote it.
    pub session: Session,
    /// Nonce of the writing process.
    pub nonce: u128,
    /// The format that the session registered.
    pub form: WalFormat,
    /// The first sequence number that may hold uncommitted records.
    pub from: WalSeq,
    /// The seal's sequence number. The objects before it are the complete WAL.
    pub end: WalSeq,
}

/// Numbers after an absent one that are searched for proof that it was acknowledged.
pub(super) const LOOKAHEAD: u64 = 15;
/// One race can be lost to another sealer, or to the last write of a dead owner.
const RACES_BEFORE_NOTICE: u32 = 2;

/// Seals the WAL of `session`, given its registered nonce and format. `from` must be its trim point in a view
/// that includes its retirement.
///
/// Idempotent and safe to run concurrently. Retries transient failures indefinitely; the caller sets the
/// timeout.
///
/// Fails if the WAL has an unsupported format version, because replay would drop acknowledged records.
pub async fn seal(
    store: &Store,
    session: Session,
    nonce: u128,
    form: WalFormat,
    from: WalSeq,
    by: Session,
) -> Result<SealedLog, StoreError> {
    Sealer::new(store, session, nonce, form, from).seal(by).await
}

/// Whether the directory of a file WAL is lost, as confirmed over several seconds. Its writer can then
/// acknowledge nothing more, as after a seal.
pub async fn is_lost(store: &Store, session: Session, form: WalFormat) -> Result<bool, StoreError> {
    if form != WalFormat::Files || store.kind() != Kind::File {
        return Ok(false);
    }
    store.confirm_loss(|| store.has_wal_directory(session), |exists| !exists).await.map(|exists| !exists)
}

/// Like [`seal`], but hands out the objects that it reads on the way, so that recovery need not read them again.
pub struct Sealer<'a> {
    store: &'a Store,
    /// Ends after the groups that have been handed out.
    log: SealedLog,
    scan: Scan<'a>,
    /// The first slot without records, once the scan has reached it.
    stop: Option<Slot>,
    ends_at_gap: bool,
}

impl<'a> Sealer<'a> {
    /// Takes the arguments of [`seal`].
    pub fn new(store: &'a Store, session: Session, nonce: u128, form: WalFormat, from: WalSeq) -> Self {
        let log = SealedLog { session, nonce, form, from, end: from };
        Sealer { store, log, scan: Scan::new(store, session, from), stop: None, ends_at_gap: false }
    }

    /// Seals an object WAL at its first absent number, even if later objects show that it had one. For a database that
    /// has gone back in time, where the writer's retries have landed after a gap.
    pub fn ending_at_gap(self, ends_at_gap: bool) -> Self {
        Sealer { ends_at_gap, ..self }
    }

    /// Returns the next group, as long as all are intact. No number before it is free, so it precedes any seal.
    /// A file WAL yields nothing, because it can only be read once it is sealed.
    pub async fn next_group(&mut self) -> Result<Option<Vec<Record>>, StoreError> {
        if self.log.form == WalFormat::Files || self.stop.is_some() {
            return Ok(None);
        }

        let slot = self.scan.next(u64::MAX).await?;
        if let Contents::Records(records) = slot.contents {
            self.log.end.0 += 1;
            return Ok(Some(records));
        }
        self.stop = Some(slot);
        Ok(None)
    }

    /// The first group that has not been handed out. Replay must continue here after sealing.
    pub fn position(&self) -> WalSeq {
        self.log.end
    }

    /// Seals the WAL.
    pub async fn seal(mut self, by: Session) -> Result<SealedLog, StoreError> {
        let log = self.log;
        let end = match log.form {
            WalFormat::Objects => self.seal_objects(by).await?,
            WalFormat::Files => folder::seal(self.store, log.session, log.nonce, log.from, by).await?,
        };
        Ok(SealedLog { end, ..log })
    }

    async fn seal_objects(&mut self, by: Session) -> Result<WalSeq, StoreError> {
        let store = self.store;
        let session = self.log.session;
        let nonce = store.env().entropy.u128();
        let mut lost_races = 0;
        loop {
            let Slot { seq: at, contents, .. } = self.find_end().await?;
            if matches!(contents, Contents::Seal) {
                // Another node's seal can be visible before it is durable.
                store.sync_object(&layout::wal(session, at)).await?;
                return Ok(at);
            }

            // Planted bug: see tests/simulation/workloads/planted.rs.
            fail_point!("bug.skip_seal", {
                return Ok(at);
            });

            fail_point!("store.seal.before_put");
            let parts = format::encode_seal(session, nonce, at, by);
            let path = layout::wal(session, at);
            let created = store.create(&path, &parts).await;
            let failed = |reason| StoreError::Failed { what: format!("seal {path}"), reason };
            match created.map_err(failed)? {
                Created::Stored => {
                    tracing::info!(%session, seq = %at, "sealed the WAL");
                    return Ok(at);
                }
                // The owner or another sealer won, so rescan from here. A damaged object also occupies its
                // number.
                Created::Taken(found) => {
                    check_version(&found).map_err(|error| failed(error.to_string()))?;
                    let damaged = format::decode(session, at, &found).is_err();

                    lost_races += 1;
                    if lost_races == RACES_BEFORE_NOTICE {
                        // A busy owner that is cut off from its peers could win every race.
                        let notice = layout::seal_notice(session, self.log.nonce);
                        store.create_object(&notice, "retired".into()).await?;
                    }
                    self.scan = Scan::new(store, session, WalSeq(at.0 + u64::from(damaged)));
                }
            }
        }
    }

    /// Finds the next sequence number that has no records and, according to later objects, never had any.
    async fn find_end(&mut self) -> Result<Slot, StoreError> {
        loop {
            let slot = match self.stop.take() {
                Some(slot) => slot,
                None => self.scan.next(u64::MAX).await?,
            };
            if matches!(slot.contents, Contents::Records(_)) {
                continue;
            }
            if self.ends_at_gap {
                return Ok(slot);
            }

            let mut durable = slot.durable;
            for wanted in (1..=LOOKAHEAD).rev() {
                durable = durable.max(self.scan.next(wanted).await?.durable);
            }
            if matches!(slot.contents, Contents::Seal) || durable <= slot.seq {
                return Ok(slot);
            }

            // The object was acknowledged. Either it was written after our read, or it is lost and replay will
            // report it.
            self.scan = Scan::new(self.store, self.log.session, durable);
        }
    }
}
