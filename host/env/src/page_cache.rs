//! File reads that skip the blocking pool when the data is in the page cache.

use crate::Env;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

impl Env {
    /// Fills `buffer` from `file` at `offset`. Only a read that must wait for the disk changes threads.
    #[doc(hidden)]
    pub async fn read_file_at<B>(&self, file: &Arc<File>, offset: u64, mut buffer: B) -> io::Result<B>
    where
        B: AsMut<[u8]> + Send + 'static,
    {
        let filled = read_cached(file, offset, buffer.as_mut());
        if filled == buffer.as_mut().len() {
            return Ok(buffer);
        }
        let (file, offset) = (file.clone(), offset + filled as u64);
        self.blocking(move || file.read_exact_at(&mut buffer.as_mut()[filled..], offset).map(|()| buffer))
            .await
    }
}

/// Returns the number of bytes read. Errors are left for the blocking read to report.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, offset: u64, buffer: &mut [u8]) -> usize {
    use rustix::io::{ReadWriteFlags, preadv2};
    preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT).unwrap_or(0)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: u64, _: &mut [u8]) -> usize {
    0
}
