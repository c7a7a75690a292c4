//! Seals the WAL of a retired session so that it cannot acknowledge further records.
//!
//! The end of a WAL is its first unused sequence number, found by reading consecutive objects from the trim
//! point, never by listing. The seal is created there if absent, so either the owner or a sealer wins that
//! number. Seals are never deleted. File WALs are sealed in `folder`.
//!
//! A lost object must not be mistaken for the end. Each object records how far the WAL was durable when it
//! was written, which distinguishes a lost object from a concurrent upload that never completed.

use super::folder;
use super::format::{self, Decoded};
use crate::header::check_version;
use crate::layout;
use crate::request::Created;
use crate::{Store, StoreError};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_env::fail_point;
use headwater_metadata::{Session, WalForm, WalSeq};
use std::future::ready;

/// A sealed WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedLog {
    /// The session that wrote it.
    pub session: Session,
    /// Nonce of the writing process.
    pub nonce: u128,
    /// The format that the session registered.
    pub form: WalForm,
    /// The first sequence number that may hold uncommitted records.
    pub from: WalSeq,
    /// The seal's sequence number. The objects before it are the complete WAL.
    pub end: WalSeq,
}

/// The result of reading one sequence number.
struct Slot {
    seq: WalSeq,
    found: SlotContents,
    /// The durable watermark in the object's header.
    durable: WalSeq,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotContents {
    /// Missing or undecodable. Only a create can tell whether the number is taken.
    Nothing,
    Seal,
    Records,
}

/// Objects read concurrently.
const READ_AHEAD: usize = 16;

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
    form: WalForm,
    from: WalSeq,
    by: Session,
) -> Result<SealedLog, StoreError> {
    let end = match form {
        WalForm::Objects => seal_objects(store, session, from, by).await?,
        WalForm::Files => folder::seal(store, session, nonce, from, by).await?,
    };
    Ok(SealedLog { session, nonce, form, from, end })
}

async fn seal_objects(
    store: &Store,
    session: Session,
    from: WalSeq,
    by: Session,
) -> Result<WalSeq, StoreError> {
    let nonce = store.env().entropy.u128();
    let mut first = from;
    loop {
        let (at, found) = first_end(store, session, first).await?;
        if found == SlotContents::Seal {
            return Ok(at);
        }
        // Planted bug: see tests/simulation/planted.rs.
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
                first = WalSeq(at.0 + u64::from(damaged));
            }
        }
    }
}

/// Finds the first sequence number from `first` on that has no records and, according to later objects, never
/// had any.
async fn first_end(
    store: &Store,
    session: Session,
    mut first: WalSeq,
) -> Result<(WalSeq, SlotContents), StoreError> {
    loop {
        let slots =
            stream::iter(first.0..).map(|seq| read_slot(store, session, WalSeq(seq))).buffered(READ_AHEAD);
        let rest = slots.try_skip_while(|slot| ready(Ok(slot.found == SlotContents::Records)));
        let rest: Vec<Slot> = rest.take(READ_AHEAD).try_collect().await?;
        let (Some(end), Some(durable)) = (rest.first(), rest.iter().map(|slot| slot.durable).max()) else {
            let reason = "no unused sequence number".into();
            return Err(StoreError::Failed { what: "find the end of the WAL".into(), reason });
        };
        if end.found == SlotContents::Seal || durable <= end.seq {
            return Ok((end.seq, end.found));
        }
        // The object was acknowledged. Either it was written after our read, or it is lost and replay will
        // report it.
        first = durable;
    }
}

async fn read_slot(store: &Store, session: Session, seq: WalSeq) -> Result<Slot, StoreError> {
    let path = layout::wal(session, seq);
    let failed = |reason| StoreError::Failed { what: format!("read {path}"), reason };
    let Some(object) = store.get(&path).await.map_err(failed)? else {
        return Ok(Slot { seq, found: SlotContents::Nothing, durable: WalSeq(0) });
    };
    check_version(&object).map_err(|error| failed(error.to_string()))?;
    let found = match format::decode(session, seq, &object) {
        Ok(Decoded::Seal { .. }) => SlotContents::Seal,
        Ok(Decoded::Records { .. }) => SlotContents::Records,
        Err(_) => SlotContents::Nothing,
    };
    Ok(Slot { seq, found, durable: format::durable_before(session, seq, &object) })
}
