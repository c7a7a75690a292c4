//! Parses a WAL segment: consecutive groups in the WAL object format, followed by zeros or stale data.
//!
//! Stale groups are recognized by sequence number. A segment is recycled only when all its groups are older
//! than those it will hold.

use super::ALIGN;
use crate::format::header::{self, Header, Kind};
use crate::format::version::UnsupportedVersion;
use crate::wal::format::{self, Damage, Decoded};
use bytes::Bytes;
use headwater_node_metadata::{Session, WalSeq};

/// A group's sequence number and decoding result.
pub(super) type Group = (WalSeq, Result<Decoded, Damage>);

/// Size of a group after padding.
pub(super) fn aligned(len: u64) -> u64 {
    len.div_ceil(ALIGN) * ALIGN
}

/// Returns the groups from `next` on, the following sequence number and the following offset.
///
/// A corrupt group is reported if a later one was started. Otherwise it is a torn write, unless it touches
/// one of the `unreadable` blocks.
pub(super) fn groups(
    session: Session,
    nonce: u128,
    mut next: u64,
    file: &Bytes,
    unreadable: &[usize],
) -> (Vec<Group>, u64, usize) {
    let mut found = Vec::new();
    let mut at = 0;
    let mut last = 0;
    while let Some((begin, seq)) = find(session, nonce, next, file, at) {
        // Skipped groups were acknowledged, or nothing would have been written after them.
        for lost in next..seq {
            let damage = match lost == next {
                true => damage_at(session, next, file, at),
                false => Damage { reason: "WAL group was overwritten".into(), ..Damage::default() },
            };
            found.push((WalSeq(lost), Err(damage)));
        }

        next = seq;
        let Some(group) = group_at(file, begin) else { break };
        found.push((WalSeq(seq), format::decode(session, WalSeq(seq), &group)));
        last = begin;
        at = begin + aligned(group.len() as u64) as usize;
        next = seq + 1;
    }

    // A last group with only a valid header is a torn write.
    let cut = found.last().is_some_and(|(seq, read)| read.is_err() && seq.0 + 1 == next);
    if cut && !unreadable.iter().any(|block| (last..=at).contains(block)) {
        found.pop();
        next -= 1;
    }
    (found, next, at)
}

/// Fails if the segment has a group of another format version. Client data cannot trigger this: it is never
/// at offset 0, and clients do not know the nonce.
pub(super) fn check_versions(session: Session, nonce: u128, file: &[u8]) -> Result<(), UnsupportedVersion> {
    header::check_version(file)?;
    file.chunks(ALIGN as usize)
        .filter(|block| block.first_chunk().is_some_and(|bytes| header::writer(bytes) == (session, nonce)))
        .try_for_each(header::check_version)
}

/// Finds the writer's first header at or after offset `at` with a sequence number of at least `next`.
fn find(session: Session, nonce: u128, next: u64, file: &Bytes, at: usize) -> Option<(usize, u64)> {
    (at..file.len()).step_by(ALIGN as usize).find_map(|begin| {
        let header = Header::decode(&file[begin..]).ok()?;
        let ours = header.session == session && header.nonce == nonce && header.kind == Kind::Records;
        (ours && header.seq >= next).then_some((begin, header.seq))
    })
}

/// The bytes of the group that begins here.
fn group_at(file: &Bytes, begin: usize) -> Option<Bytes> {
    let header = Header::decode(&file[begin..]).ok()?;
    let len = usize::try_from(header.body).ok()?.checked_add(header::LEN)?;
    let end = begin.checked_add(len)?;
    (end <= file.len()).then(|| file.slice(begin..end))
}

fn damage_at(session: Session, seq: u64, file: &Bytes, at: usize) -> Damage {
    match format::decode(session, WalSeq(seq), &file.slice(at.min(file.len())..)) {
        Err(damage) => damage,
        Ok(_) => Damage { reason: "WAL group is at an unexpected offset".into(), ..Damage::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::Record;
    use headwater_node_metadata::{Epoch, NodeId, Position, StreamEpoch, StreamId};
    use proptest::prelude::*;

    const SESSION: Session = Session { node: NodeId(3), epoch: Epoch(9) };
    const NONCE: u128 = 7;

    fn group(seq: u64, len: usize) -> Vec<u8> {
        let record = Record {
            stream: StreamId(seq),
            epoch: StreamEpoch(1),
            start: Position(0),
            bytes: vec![seq as u8; len].into(),
            pointer: None,
            eof: false,
            meta: Bytes::new(),
        };
        let mut bytes = format::encode(SESSION, NONCE, WalSeq(seq), WalSeq(seq), None, &[record]).concat();
        bytes.resize(aligned(bytes.len() as u64) as usize, 0);
        bytes
    }

    /// Writes groups from `first` on over a segment's old contents. Also returns where each group ends.
    fn file(first: u64, lens: &[usize], old: &[usize]) -> (Vec<u8>, Vec<u8>, Vec<usize>) {
        let mut before: Vec<u8> =
            old.iter().enumerate().flat_map(|(n, len)| group(first - 100 + n as u64, *len)).collect();
        let groups: Vec<Vec<u8>> =
            lens.iter().enumerate().map(|(n, len)| group(first + n as u64, *len)).collect();
        let len = groups.iter().map(Vec::len).sum::<usize>().max(before.len()) + ALIGN as usize;
        before.resize(len, 0);

        let mut after = before.clone();
        let mut at = 0;
        let mut ends = Vec::new();
        for group in groups {
            after[at..at + group.len()].copy_from_slice(&group);
            at += group.len();
            ends.push(at);
        }
        (before, after, ends)
    }

    fn lens() -> impl Strategy<Value = Vec<usize>> {
        proptest::collection::vec(0usize..20_000, 0..8)
    }

    proptest! {
        /// After a power failure tears the last write, all earlier groups are found and no others.
        #[test]
        fn torn_write_ends_the_segment(lens in lens(), old in lens(), pages in proptest::collection::vec(any::<bool>(), 8)) {
            let (before, mut after, ends) = file(1000, &lens, &old);
            let start = if ends.len() > 1 { ends[ends.len() - 2] } else { 0 };
            let end = ends.last().copied().unwrap_or_default();
            let mut cut = false;
            for (n, at) in (start..end).step_by(ALIGN as usize).enumerate() {
                if !pages[n % pages.len()] {
                    let page = at..at + ALIGN as usize;
                    cut |= before[page.clone()] != after[page.clone()];
                    after[page.clone()].copy_from_slice(&before[page]);
                }
            }
            let (found, next, _) = groups(SESSION, NONCE, 1000, &after.into(), &[]);
            let group_at = lens.len() - usize::from(cut);
            prop_assert_eq!(next, 1000 + group_at as u64);
            prop_assert_eq!(found.len(), group_at);
            prop_assert!(found.iter().all(|(_, read)| read.is_ok()));
        }

        /// With corruption anywhere, every group up to the last valid one is accounted for, and valid groups
        /// are unchanged.
        #[test]
        fn damage_is_a_gap_or_the_end(lens in lens(), at: proptest::sample::Index, len in 1usize..30_000) {
            let (_, mut after, ends) = file(1000, &lens, &[]);
            let at = at.index(after.len());
            let end = (at + len).min(after.len());
            after[at..end].fill(0xa5);
            let (found, next, _) = groups(SESSION, NONCE, 1000, &after.into(), &[]);
            prop_assert_eq!(found.len() as u64, next - 1000);
            for (n, (seq, read)) in found.iter().enumerate() {
                prop_assert_eq!(seq.0, 1000 + n as u64);
                let begin = if n == 0 { 0 } else { ends[n - 1] };
                let untouched = ends[n] <= at || begin >= end;
                match read {
                    Ok(Decoded::Records { records, .. }) => {
                        prop_assert_eq!(&records[0].bytes[..], &vec![seq.0 as u8; lens[n]][..]);
                    }
                    Ok(other) => prop_assert!(false, "{:?}", other),
                    Err(_) => prop_assert!(!untouched),
                }
            }
        }
    }
}
