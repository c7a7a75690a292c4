//! A file for redb in which every page has a checksum, because redb verifies none when it reads.
//!
//! The file starts with two copies of redb's header. Then come groups, each with one block of checksums and the
//! pages that it covers. redb never overwrites a page that its last commit needs, so after a crash a page and its
//! checksum disagree only if the page is free. The header is overwritten, so one copy is always left intact.

use crate::Stats;
use headwater_node_env::{DiskFile, add, count};
use parking_lot::Mutex;
use redb::BackendError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{fmt, io};

const PAGE: u64 = 4_096;
const CHECKSUM: u64 = 4;
const GROUP_PAGES: u64 = PAGE / CHECKSUM;
/// The part of page 0 that redb may use.
const HEADER_BYTES: usize = 1_020;
const HEADER_OFFSETS: [u64; 2] = [0, PAGE];
const GROUPS_OFFSET: u64 = 2 * PAGE;
/// Covers all of a file of 1 GiB, in 2 MiB of memory.
const REMEMBERED_PAGES: u64 = 1 << 18;

/// What the engine shares with the file that it has handed to redb.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// A read has failed, or a checksum did not match.
    pub is_damaged: AtomicBool,
    /// Another engine may have the file by now.
    pub is_closed: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct Pages {
    file: Arc<dyn DiskFile>,
    header: Mutex<Header>,
    written: Mutex<Written>,
    condition: Arc<Condition>,
    stats: Arc<Stats>,
}

#[derive(Debug)]
struct Header {
    bytes: [u8; HEADER_BYTES],
    is_changed: bool,
}

type Checksum = [u8; CHECKSUM as usize];

/// The checksums of the pages that were written last. A disk can lose the write of a page and that of its checksum,
/// and redb may abort the process on the old contents.
#[derive(Default)]
struct Written(Vec<(u32, Checksum)>);

impl Written {
    /// A page's slot, and a tag that tells it from the other pages of that slot and from an empty one.
    fn locate(page: u64) -> (usize, u32) {
        ((page % REMEMBERED_PAGES) as usize, (page / REMEMBERED_PAGES) as u32 + 1)
    }

    fn insert(&mut self, page: u64, checksum: Checksum) {
        let (slot, tag) = Written::locate(page);
        self.0.resize(self.0.len().max((slot + 1).next_power_of_two()), Default::default());
        self.0[slot] = (tag, checksum);
    }

    fn contradicts(&self, page: u64, stored: Checksum) -> bool {
        let (slot, wanted) = Written::locate(page);
        self.0.get(slot).is_some_and(|(tag, written)| *tag == wanted && *written != stored)
    }
}

impl fmt::Debug for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Written").finish_non_exhaustive()
    }
}

/// Covers the page's number, so that a write to the wrong place is noticed.
fn checksum(page: u64, bytes: &[u8]) -> Checksum {
    (crc_fast::crc32_iscsi(bytes) ^ page as u32).to_le_bytes()
}

/// The offsets of a page and of its checksum.
fn locate(page: u64) -> (u64, u64) {
    let group = page / GROUP_PAGES;
    let index = page % GROUP_PAGES;
    let start = GROUPS_OFFSET + group * (GROUP_PAGES + 1) * PAGE;
    (start + (index + 1) * PAGE, start + index * CHECKSUM)
}

/// Splits whole pages at the ends of groups. Yields each part's first page and its range within the buffer.
fn parts(offset: u64, len: usize) -> io::Result<impl Iterator<Item = (u64, std::ops::Range<usize>)>> {
    if !offset.is_multiple_of(PAGE) || !(len as u64).is_multiple_of(PAGE) {
        return Err(io::Error::other(format!("{len} bytes at offset {offset} are not whole pages")));
    }
    let mut start = 0;
    Ok(std::iter::from_fn(move || {
        let page = (offset + start as u64) / PAGE;
        let end = len.min(start + ((GROUP_PAGES - page % GROUP_PAGES) * PAGE) as usize);
        (start < len).then(|| (page, std::mem::replace(&mut start, end)..end))
    }))
}

fn header_range(offset: u64, len: usize) -> io::Result<std::ops::Range<usize>> {
    let range = offset as usize..offset as usize + len;
    if range.end <= HEADER_BYTES { Ok(range) } else { Err(io::Error::other("the header is too long")) }
}

impl Pages {
    /// Takes an empty file.
    pub(crate) fn create(file: Arc<dyn DiskFile>, condition: Arc<Condition>, stats: Arc<Stats>) -> Pages {
        let header = Mutex::new(Header { bytes: [0; HEADER_BYTES], is_changed: false });
        Pages { file, header, written: Mutex::default(), condition, stats }
    }

    pub(crate) fn open(
        file: Arc<dyn DiskFile>,
        condition: Arc<Condition>,
        stats: Arc<Stats>,
    ) -> io::Result<Pages> {
        let pages = Pages::create(file, condition, stats);
        // The first copy is written first, so it is never the older one.
        let [first, second] = HEADER_OFFSETS;
        pages.header.lock().bytes =
            pages.note_damage(pages.read_header(first).or_else(|_| pages.read_header(second)))?;
        Ok(pages)
    }

    fn read_header(&self, offset: u64) -> io::Result<[u8; HEADER_BYTES]> {
        let mut copy = [0; HEADER_BYTES + CHECKSUM as usize];
        self.file.read_at(offset, &mut copy)?;
        let header = copy.split_first_chunk().filter(|(bytes, stored)| checksum(0, &bytes[..]) == **stored);
        header.map(|(bytes, _)| *bytes).ok_or_else(|| io::Error::other("checksum mismatch in the header"))
    }

    fn read_pages(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        for (first, range) in parts(offset, out.len())? {
            let bytes = &mut out[range];
            let (at, checksums_at) = locate(first);
            let mut stored = vec![0; bytes.len() / PAGE as usize * CHECKSUM as usize];
            self.file.read_in_place(at, bytes)?;
            self.file.read_in_place(checksums_at, &mut stored)?;
            for ((page, bytes), stored) in
                (first..).zip(bytes.chunks(PAGE as usize)).zip(stored.as_chunks().0)
            {
                if checksum(page, bytes) != *stored {
                    return Err(io::Error::other(format!("checksum mismatch in page {page}")));
                }
                if self.written.lock().contradicts(page, *stored) {
                    return Err(io::Error::other(format!("the disk has lost a write of page {page}")));
                }
            }
        }
        Ok(())
    }

    fn note_damage<T>(&self, read: io::Result<T>) -> io::Result<T> {
        read.inspect_err(|_| self.condition.is_damaged.store(true, Relaxed))
    }

    fn check_open(&self) -> io::Result<()> {
        if self.condition.is_closed.load(Relaxed) {
            Err(io::Error::other("the engine is closed"))
        } else {
            Ok(())
        }
    }
}

impl redb::StorageBackend for Pages {
    fn len(&self) -> Result<u64, BackendError> {
        let blocks = self.file.len()?.saturating_sub(GROUPS_OFFSET) / PAGE;
        Ok((blocks - blocks.div_ceil(GROUP_PAGES + 1)) * PAGE)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset < PAGE {
            out.copy_from_slice(&self.header.lock().bytes[header_range(offset, out.len())?]);
            return Ok(());
        }
        count(&self.stats.reads);
        Ok(self.note_damage(self.read_pages(offset, out))?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check_open()?;
        let last = len.div_ceil(PAGE).checked_sub(1);
        Ok(self.file.set_len(last.map_or(0, |page| locate(page).0 + PAGE))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.check_open()?;
        let mut header = self.header.lock();
        if !header.is_changed {
            return Ok(self.file.sync()?);
        }
        let copy = [&header.bytes[..], &checksum(0, &header.bytes)].concat();
        for offset in HEADER_OFFSETS {
            self.file.write_at(offset, &copy)?;
            self.file.sync()?;
        }
        header.is_changed = false;
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check_open()?;
        if offset < PAGE {
            let mut header = self.header.lock();
            header.bytes[header_range(offset, data.len())?].copy_from_slice(data);
            header.is_changed = true;
            return Ok(());
        }
        for (first, range) in parts(offset, data.len())? {
            let bytes = &data[range];
            let (at, checksums_at) = locate(first);
            let pages = (first..).zip(bytes.chunks(PAGE as usize));
            let checksums = Vec::from_iter(pages.map(|(page, bytes)| checksum(page, bytes)));
            self.file.write_at(at, bytes)?;
            self.file.write_at(checksums_at, checksums.as_flattened())?;
            let mut written = self.written.lock();
            (first..).zip(checksums).for_each(|(page, checksum)| written.insert(page, checksum));
        }
        add(&self.stats.written_bytes, data.len() as u64);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;
    use redb::StorageBackend;

    #[test]
    fn a_page_whose_write_was_lost_with_its_checksum_is_not_returned() {
        let world = World::new(1);
        let file = world.env("n1").disk.open("/engine".as_ref(), true).unwrap();
        let pages = Pages::create(file.into(), Arc::default(), Arc::default());
        let mut page = [1; PAGE as usize];
        pages.write(PAGE, &page).unwrap();
        pages.read(PAGE, &mut page).unwrap();
        world.disk("n1").lose_writes("engine", [true, true]);
        pages.write(PAGE, &[2; PAGE as usize]).unwrap();
        assert!(pages.read(PAGE, &mut page).unwrap_err().to_string().contains("lost a write"));
        assert!(pages.condition.is_damaged.load(Relaxed));
    }
}
