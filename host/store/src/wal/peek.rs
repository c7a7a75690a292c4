//! Finds the current end of a WAL without sealing it or writing anything.

use super::folder;
use super::format;
use super::seal::SealedLog;
use crate::format::header::check_version;
use crate::{Store, StoreError, layout};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_metadata::{Session, WalFormat, WalSeq};
use std::ops::Range;

/// Objects read concurrently. This many consecutive absent objects are taken to be past the end.
const WINDOW: u64 = 16;

/// Returns a replayable prefix of the WAL with every record acknowledged before the call, or `None` if its
/// directory is missing. The result is only valid if nothing at or after `from` has been deleted.
pub async fn peek(
    store: &Store,
    session: Session,
    nonce: u128,
    form: WalFormat,
    from: WalSeq,
) -> Result<Option<SealedLog>, StoreError> {
    let end = match form {
        WalFormat::Objects => Some(object_end(store, session, from.0).await?),
        WalFormat::Files => folder::peek(store, session, nonce, from.0).await?,
    };

    // A gateway that reports every object as missing must not pass for a short WAL.
    store.check_cluster().await?;
    Ok(end.map(|end| SealedLog { session, nonce, form, from, end: WalSeq(end) }))
}

/// The first absent number that no later object records as durable. Replay stops earlier if there is a seal.
async fn object_end(store: &Store, session: Session, from: u64) -> Result<u64, StoreError> {
    // Find an upper bound first, because a linear scan might never catch up with the writer.
    let mut limit = from;
    while watermarks(store, session, limit..limit + WINDOW).await?.iter().any(Option::is_some) {
        limit += (limit - from).max(WINDOW);
    }
    let slots = watermarks(store, session, from..limit).await?;
    let durable = slots.iter().flatten().copied().max().unwrap_or(from);
    let absent = (from..).zip(slots).find(|(seq, slot)| slot.is_none() && *seq >= durable);
    Ok(absent.map_or(limit, |(seq, _)| seq))
}

/// The durable watermark in each object, or `None` for an absent one.
async fn watermarks(
    store: &Store,
    session: Session,
    range: Range<u64>,
) -> Result<Vec<Option<u64>>, StoreError> {
    let read = |seq| async move {
        let path = layout::wal(session, seq);
        let failed = |reason| StoreError::Failed { what: format!("read {path}"), reason };
        let Some(object) = store.read_object(&path).await? else {
            return Ok(None);
        };
        check_version(&object).map_err(|error| failed(error.to_string()))?;
        Ok(Some(format::durable_before(session, seq, &object).0))
    };
    stream::iter(range).map(WalSeq).map(read).buffered(WINDOW as usize).try_collect().await
}
