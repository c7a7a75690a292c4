//! File reads that skip the blocking pool when the data is in the page cache.

use crate::Env;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::runtime::{Handle, RuntimeFlavor};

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

/// See [`DiskFile::read_in_place`](crate::DiskFile::read_in_place).
pub(crate) fn read_in_place(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    let filled = read_cached(file, offset, buffer);
    if filled == buffer.len() {
        return Ok(());
    }
    in_place(|| file.read_exact_at(&mut buffer[filled..], offset + filled as u64))
}

#[allow(clippy::disallowed_methods, reason = "this is the wrapper")]
fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_only_worker_waits_in_place() {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let waiting = tokio::spawn(async move {
            tokio::spawn(async move { sender.send(7) });
            in_place(|| receiver.recv())
        });
        assert_eq!(waiting.await.unwrap(), Ok(7));
    }
}
