//! Replays a sealed WAL and reports missing records.
//!
//! Replay continues past a damaged object, because the consequences are decided per stream. The following
//! object lists the streams that the damaged one contained.

use crate::wal::folder;
use crate::wal::format::{self, Damage, Decoded};
use crate::wal::seal::SealedLog;
use crate::wal::{Extent, Record};
use crate::{Pinned, layout};
use crate::{Store, StoreError};
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_node_metadata::{Session, WalFormat, WalSeq};

/// One object of a sealed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// Its records, in order.
    Records {
        /// The object's sequence number.
        seq: WalSeq,
        /// All records in the object.
        records: Vec<Record>,
    },
    /// The object is corrupt or missing, so records were lost.
    Damaged {
        /// The object's sequence number.
        seq: WalSeq,
        /// The object's path.
        object: String,
        /// The cause.
        reason: String,
        /// The intact records, in order.
        salvaged: Vec<Record>,
        /// Its extents, as listed by the next object. If `None`, any stream open in the session may have lost
        /// records here.
        held: Option<Vec<Extent>>,
    },
}

/// Objects read concurrently.
const READ_AHEAD: usize = 8;

type Read = (WalSeq, Result<Decoded, Damage>);

/// Streams the objects from the trim point to the seal, in order. Sealing has just seen them, so one bad
/// response does not count as loss. Retries transient failures indefinitely; the caller sets the timeout.
///
/// Fails at an unsupported format version. Sealing misses one if the store briefly reported the object as absent.
pub fn replay<'a>(store: &'a Store, log: &SealedLog) -> BoxStream<'a, Result<Replayed, StoreError>> {
    let log = *log;
    let convert = move |(read, held): (Read, _)| match read {
        (seq, Err(Damage { unsupported: Some(_), reason, .. })) => {
            Some(Err(StoreError::Failed { what: format!("replay {}", object_name(&log, seq)), reason }))
        }
        read => to_replayed(&log, read, held).map(Ok),
    };
    read_all(store, &log).map(convert).filter_map(std::future::ready).boxed()
}

/// Streams each object with the extents that its successor lists for it.
fn read_all<'a>(store: &'a Store, log: &SealedLog) -> BoxStream<'a, (Read, Option<Vec<Extent>>)> {
    let SealedLog { session, from, end, .. } = *log;
    let objects = match log.form {
        WalFormat::Objects => stream::iter(from.0..end.0)
            .map(move |seq| {
                store.confirm_loss_with_retry(
                    move || read(store, session, WalSeq(seq)),
                    |(_, read): &Read| read.as_ref().is_err_and(|damage| damage.unsupported.is_none()),
                )
            })
            .buffered(READ_AHEAD)
            // Nothing at or after a seal was ever acknowledged.
            .take_while(|(_, read)| std::future::ready(!matches!(read, Ok(Decoded::Seal { .. }))))
            .boxed(),
        WalFormat::Files => folder::read(store, log),
    };
    // Delay each object by one: if it is damaged, its successor supplies its extents.
    let paired = objects.map(Some).chain(stream::iter([None])).scan(None::<Read>, move |last, object| {
        let before = last.take();
        let held = object.as_ref().and_then(|(_, read)| previous_extents(read));
        *last = object;
        std::future::ready(Some(before.map(|read| (read, held))))
    });
    paired.filter_map(std::future::ready).boxed()
}

async fn read(store: &Store, session: Session, seq: WalSeq) -> Read {
    let damaged = |reason: String| Damage { reason, ..Damage::default() };
    let read = match store.get(&layout::wal(session, seq)).await {
        Ok(Some(object)) => format::decode(session, seq, &object),
        Ok(None) => Err(damaged("object not found".into())),
        Err(reason) => Err(damaged(reason)),
    };
    (seq, read)
}

/// The extents that an object lists for its predecessor.
fn previous_extents(read: &Result<Decoded, Damage>) -> Option<Vec<Extent>> {
    match read {
        Ok(Decoded::Records { before, .. }) => before.clone(),
        Ok(Decoded::Seal { .. }) => None,
        Err(damage) => damage.before.clone(),
    }
}

fn object_name(log: &SealedLog, seq: WalSeq) -> String {
    match log.form {
        WalFormat::Objects => layout::wal(log.session, seq).to_string(),
        WalFormat::Files => format!("{} (number {seq})", layout::sealed_folder(log.session)),
    }
}

fn to_replayed(log: &SealedLog, (seq, read): Read, held: Option<Vec<Extent>>) -> Option<Replayed> {
    let damage = match read {
        Ok(Decoded::Records { records, .. }) => return Some(Replayed::Records { seq, records }),
        // The log ends before it.
        Ok(Decoded::Seal { .. }) => return None,
        Err(damage) => damage,
    };
    let object = object_name(log, seq);
    tracing::error!(object, reason = damage.reason, "sealed WAL contains a damaged object");
    Some(Replayed::Damaged { seq, object, reason: damage.reason, salvaged: damage.salvaged, held })
}

/// Deletes a session's WAL once the last part of its recovery is applied. Returns false if a retry is needed.
/// The seal is never deleted.
pub async fn delete_log(store: &Pinned, log: &SealedLog) -> bool {
    match log.form {
        WalFormat::Objects => {
            let replayed: Vec<_> = (log.from.0..log.end.0).map(WalSeq).collect();
            delete_objects(store, log.session, &replayed).await
                && delete_listed(store, log.session, log.from).await
        }
        WalFormat::Files => folder::delete(store, log.session).await,
    }
}

/// Deletes the remains of a recovered WAL: concurrent uploads after the seal and undeleted objects before the
/// trim point. An incomplete listing only leaves garbage. Undecodable objects are kept because they may be
/// seals.
pub async fn delete_rest(store: &Pinned, session: Session, form: WalFormat) -> bool {
    match form {
        WalFormat::Objects => delete_listed(store, session, WalSeq(0)).await,
        WalFormat::Files => folder::delete(store, session).await,
    }
}

/// Objects below `trim` cannot be seals, so they are deleted without being read.
async fn delete_listed(store: &Pinned, session: Session, trim: WalSeq) -> bool {
    let Ok(listed) = store.list(layout::wal_of(session)).await else { return false };
    let mut garbage = Vec::new();
    for path in listed {
        let Some((_, seq)) = layout::parse_wal(&path) else { continue };
        if seq < trim || matches!(read(store, session, seq).await, (_, Ok(Decoded::Records { .. }))) {
            garbage.push(seq);
        }
    }
    delete_objects(store, session, &garbage).await
}

async fn delete_objects(store: &Pinned, session: Session, numbers: &[WalSeq]) -> bool {
    for chunk in numbers.chunks(500) {
        let paths = chunk.iter().map(|seq| layout::wal(session, *seq)).collect();
        if let Err(failure) = store.delete_many(paths).await {
            tracing::debug!(?failure, %session, "failed to delete a recovered WAL; will retry");
            return false;
        }
    }
    true
}
