//! Reads the groups of a file WAL.
//!
//! A group reported lost leaves a gap in its streams, so transient errors (out of descriptors or memory) are
//! retried. A block is skipped only if it fails repeatedly while the disk still accepts writes: a bad sector
//! will not recover, and the rest of the WAL must still be replayed.

use super::peek::{is_gone, opener};
use super::segment::{Group, check_versions, groups};
use super::{ALIGN, SEGMENT, SPARE, name, parse_name};
use crate::layout;
use crate::store::Store;
use crate::wal::format::Damage;
use crate::wal::seal::SealedLog;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_node_env::Folder;
use headwater_node_metadata::{Session, WalSeq};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Attempts, over about five seconds, before data counts as unreadable.
const MAX_ATTEMPTS: u32 = 8;

/// Whether the directory exists and its groups go on until `end`. Replay reports unreadable ones.
pub(crate) async fn reaches(store: &Store, session: Session, nonce: u128, end: u64) -> bool {
    let opened = retry(store, opener(store, session)).await;
    let is_present = !is_gone(&opened);
    let Ok(folder) = opened else { return is_present };
    let Ok(mut reader) = SegmentReader::new(store, folder.into(), session, nonce, end).await else {
        return true;
    };
    while reader.step().await.is_some() {}
    !reader.has_lost_tail
}

/// Streams the groups of a sealed WAL. Anything written past the end marker is ignored.
pub(crate) fn read<'a>(store: &'a Store, log: &SealedLog) -> BoxStream<'a, Group> {
    let SealedLog { session, nonce, from, end, .. } = *log;
    let reader = async move {
        let folder =
            store.confirm_loss_with_retry(|| retry(store, opener(store, session)), is_gone).await.ok()?;
        SegmentReader::new(store, folder.into(), session, nonce, from.0).await.ok()
    };
    let files = stream::once(reader).flat_map(|reader| {
        stream::unfold(reader, |reader| async {
            let mut reader = reader?;
            Some((reader.step().await?, Some(reader)))
        })
    });

    // Report missing groups up to the end marker as lost.
    let read = files.map(Some).chain(stream::iter([None])).scan(from.0, move |next, file| {
        let found = file.unwrap_or_else(|| lost(*next..end.0));
        let found: Vec<Group> = found.into_iter().filter(|(seq, _)| *seq < end).collect();
        *next = found.last().map_or(*next, |(seq, _)| seq.0 + 1);
        std::future::ready(Some(stream::iter(found)))
    });
    read.flatten().boxed()
}

/// Scans from `from` and returns the sequence number after the last group. Fails with `InvalidData` on an
/// unsupported format version.
pub(super) async fn end(
    store: &Store,
    folder: Arc<dyn Folder>,
    session: Session,
    nonce: u128,
    from: u64,
) -> io::Result<u64> {
    let mut reader = SegmentReader::new(store, folder, session, nonce, from).await?;
    while let Some(groups) = reader.step().await {
        if let [(_, Err(Damage { unsupported: Some(_), reason, .. }))] = &groups[..] {
            let message = format!("{}/{reason}", layout::sealed_folder(session));
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }

    // Planted bug: see tests/simulation/workloads/planted.rs. The checker must find the loss without this report.
    headwater_node_env::fail_point_blocking!("bug.ack_before_sync", {
        return Ok(reader.next);
    });
    // One group past the end is enough for replay to report the loss.
    Ok(reader.next + u64::from(reader.has_lost_tail))
}

fn lost(numbers: Range<u64>) -> Vec<Group> {
    let damage = Damage { reason: "WAL group is missing or unreadable".to_owned(), ..Damage::default() };
    numbers.map(|seq| (WalSeq(seq), Err(damage.clone()))).collect()
}

/// Iterates over segments, holding one in memory at a time.
pub(super) struct SegmentReader<'a> {
    store: &'a Store,
    folder: Arc<dyn Folder>,
    session: Session,
    /// The writer's nonce, which distinguishes group headers from client data.
    nonce: u128,
    from: u64,
    /// The next expected sequence number.
    next: u64,
    files: VecDeque<u64>,
    /// The groups before this are known to have been durable.
    durable: u64,
    /// The segments read so far do not end the way that a writer leaves them.
    has_lost_tail: bool,
}

impl<'a> SegmentReader<'a> {
    pub(super) async fn new(
        store: &'a Store,
        folder: Arc<dyn Folder>,
        session: Session,
        nonce: u128,
        from: u64,
    ) -> io::Result<SegmentReader<'a>> {
        let listed = folder.clone();
        let names = retry(store, move || listed.list()).await?;
        let mut files: VecDeque<u64> = names.iter().filter_map(|name| parse_name(name)).collect();
        while files.get(1).is_some_and(|second| *second <= from) {
            files.pop_front();
        }

        // A writer makes its second spare after its first group, and never removes its last segment.
        let is_later_spare = |name: &String| name.strip_prefix(SPARE).is_some_and(|number| number != "1");
        let durable = from.max(names.iter().any(is_later_spare).into());
        let has_lost_tail = files.is_empty() && durable > 0;
        Ok(SegmentReader { store, folder, session, nonce, from, next: from, files, durable, has_lost_tail })
    }

    /// Returns the groups of the next segment, or `None` after the last. A segment with an unsupported
    /// format version yields a single error and ends the iteration.
    pub(super) async fn step(&mut self) -> Option<Vec<Group>> {
        let first = self.files.pop_front()?;
        // A missing segment was deleted by a concurrent recovery.
        let Ok((file, unreadable)) = self.load(name(first)).await else { return Some(Vec::new()) };
        if let Err(error) = check_versions(self.session, self.nonce, &file) {
            self.files.clear();
            let error = Damage { reason: format!("{}: {error}", name(first)), ..error.into() };
            return Some(vec![(WalSeq(self.next), Err(error))]);
        }

        let (mut groups, mut end, end_offset) = groups(self.session, self.nonce, first, &file, &unreadable);
        let is_end_unreadable = self.files.is_empty() && unreadable.contains(&end_offset);
        // A segment has its full size before its first group.
        let is_cut = (file.len() as u64) < SEGMENT && is_written_to_its_end(&file, end_offset);
        self.has_lost_tail = !is_end_unreadable && (end < self.durable || is_cut);
        if is_end_unreadable {
            // The unreadable block may hold another group.
            end = end.max(self.from);
            groups.extend(lost(end..end + 1));
            end += 1;
        }
        if groups.is_empty() {
            return Some(Vec::new());
        }

        // A segment is started only after the preceding group was written.
        let mut found = lost(self.next..first);
        found.extend(groups.into_iter().filter(|(seq, _)| seq.0 >= self.from));
        self.next = end.max(self.from);
        Some(found)
    }

    /// Returns a segment and the offsets of its unreadable blocks, which are zero-filled.
    async fn load(&self, name: String) -> io::Result<(Bytes, Vec<usize>)> {
        let folder = self.folder.clone();
        let file = name.clone();
        match retry(self.store, move || read_file(&*folder, &file)).await {
            Err(error) if is_unreadable(&error) => {
                tracing::error!(session = %self.session, file = name, %error, "skipping unreadable WAL blocks");
                let folder = self.folder.clone();
                retry(self.store, move || read_by_block(&*folder, &name)).await
            }
            file => file.map(|bytes| (bytes, Vec::new())),
        }
    }
}

/// Whether a segment has data, and no unused block after the groups that end at `end_offset`.
fn is_written_to_its_end(file: &[u8], end_offset: usize) -> bool {
    let has_data = |bytes: &[u8]| bytes.iter().any(|byte| *byte != 0);
    has_data(file) && file.get(end_offset..).is_none_or(|rest| rest.is_empty() || has_data(rest))
}

fn read_file(folder: &dyn Folder, name: &str) -> io::Result<Bytes> {
    let file = folder.open(name)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(0, &mut bytes)?;
    Ok(bytes.into())
}

fn read_by_block(folder: &dyn Folder, name: &str) -> io::Result<(Bytes, Vec<usize>)> {
    let mut unreadable = Vec::new();
    let file = match folder.open(name) {
        Err(error) if is_unreadable(&error) => return Ok((vec![0; ALIGN as usize].into(), vec![0])),
        file => file?,
    };

    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    let mut at = 0;
    for block in bytes.chunks_mut(ALIGN as usize) {
        match file.read_at(at as u64, block) {
            Err(error) if is_unreadable(&error) => {
                block.fill(0);
                unreadable.push(at);
            }
            read => read?,
        }
        at += block.len();
    }
    Ok((bytes.into(), unreadable))
}

/// Whether the error is a media error or file system corruption.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    use rustix::io::Errno;
    #[cfg(target_os = "linux")]
    let damaged = [Errno::UCLEAN, Errno::BADMSG];
    #[cfg(not(target_os = "linux"))]
    let damaged = [Errno::BADMSG];
    Errno::from_io_error(error).is_some_and(|errno| errno == Errno::IO || damaged.contains(&errno))
}

/// Retries a disk operation. Fails on `NotFound`, or after repeated media errors while the store on the same
/// disk passes its probe.
async fn retry<T: Send + 'static>(
    store: &Store,
    work: impl Fn() -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<T> {
    let mut backoff = store.backoff();
    let mut unreadable = 0;
    loop {
        let done = store.env().spawn_blocking(work.clone()).await.map_err(io::Error::other).flatten();
        let error = match done {
            Err(error) if error.kind() != io::ErrorKind::NotFound => error,
            done => return done,
        };

        unreadable += u32::from(is_unreadable(&error));
        if is_unreadable(&error) && unreadable >= MAX_ATTEMPTS && store.probe().await.is_ok() {
            return Err(error);
        }
        backoff.wait(&error.to_string()).await;
    }
}
