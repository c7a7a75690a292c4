//! File reads that skip the blocking pool when the data is in the page cache.

use crate::Env;
use parking_lot::Mutex;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::{Poll, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Each read that waits in place takes one of the runtime's 512 blocking threads. The WAL and the workers need the rest.
const MAX_BLOCKED_READS: usize = 64;

static BLOCKED_READS: AtomicUsize = AtomicUsize::new(0);
static SUSPENDED: Mutex<Vec<Waker>> = Mutex::new(Vec::new());

fn is_congested() -> bool {
    BLOCKED_READS.load(SeqCst) >= MAX_BLOCKED_READS
}

/// Suspends `future` while many reads are waiting for the disk in place, if it `may_read` in place too.
pub fn limit_disk_reads<F: Future>(
    mut future: Pin<&mut F>,
    may_read: impl Fn() -> bool,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        if is_congested() && may_read() {
            let mut suspended = SUSPENDED.lock();
            // Checked under the lock, so that no wakeup is lost.
            if is_congested() {
                suspended.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        future.as_mut().poll(context)
    })
}

impl Env {
    /// Fills `buffer` from `file` at `offset`. Only a read that must wait for the disk changes threads.
    pub async fn read_file_at<B>(&self, file: &Arc<File>, offset: u64, mut buffer: B) -> io::Result<B>
    where
        B: AsMut<[u8]> + Send + 'static,
    {
        let filled = read_cached(file, offset, buffer.as_mut());
        if filled == buffer.as_mut().len() {
            return Ok(buffer);
        }
        let file = file.clone();
        let offset = offset + filled as u64;
        self.blocking(move || file.read_exact_at(&mut buffer.as_mut()[filled..], offset).map(|()| buffer))
            .await
    }
}

/// See [`DiskFile::read_in_place`](crate::DiskFile::read_in_place).
pub(crate) fn read_in_place(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    let filled = if is_page_cache_enabled() { read_cached(file, offset, buffer) } else { 0 };
    if filled == buffer.len() {
        return Ok(());
    }
    in_place(|| {
        crate::fail_point_blocking!("disk.read");
        file.read_exact_at(&mut buffer[filled..], offset + filled as u64)
    })
}

fn is_page_cache_enabled() -> bool {
    crate::fail_point_blocking!("disk.uncached", {
        return false;
    });
    true
}

#[allow(clippy::disallowed_methods, reason = "this is the wrapper")]
fn in_place<T>(work: impl FnOnce() -> T) -> T {
    BLOCKED_READS.fetch_add(1, SeqCst);
    let result = match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    };
    if BLOCKED_READS.fetch_sub(1, SeqCst) == MAX_BLOCKED_READS {
        let suspended = std::mem::take(&mut *SUSPENDED.lock());
        suspended.into_iter().for_each(Waker::wake);
    }
    result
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
