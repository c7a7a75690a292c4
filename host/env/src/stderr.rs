//! Writes diagnostics to stderr without panicking and, after [`start_queue`], without blocking.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tracing::Level;

const MAX_QUEUED_BYTES: usize = 1 << 20;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: Queue = Queue::new();
static HAS_WRITER: OnceLock<bool> = OnceLock::new();
static FORMAT: OnceLock<fn(Level, &str) -> String> = OnceLock::new();

/// Moves all further writes, including panic messages, to a thread. Call [`flush`] before the process exits.
pub fn start_queue() {
    HAS_WRITER.get_or_init(|| {
        // The default hook blocks while stderr does.
        std::panic::set_hook(Box::new(|panic| {
            let backtrace = std::backtrace::Backtrace::capture();
            let is_captured = backtrace.status() == std::backtrace::BacktraceStatus::Captured;
            let backtrace = if is_captured { backtrace.to_string() } else { String::new() };
            report_error(format!("{panic}\n{backtrace}").trim_end());
        }));
        let writer = || loop {
            QUEUE.write_next(&mut io::stderr());
        };
        std::thread::Builder::new().name("stderr".to_owned()).spawn(writer).is_ok()
    });
}

/// Replaces the plain text of [`format_line`]. Only the first call has an effect.
pub fn set_format(format: fn(Level, &str) -> String) {
    let _ = FORMAT.set(format);
}

/// Formats an error or a warning that must appear whatever the log's filter is, or before there is a log.
pub fn format_line(level: Level, message: &str) -> String {
    match FORMAT.get() {
        Some(format) => format(level, message),
        None if level == Level::WARN => format!("headwater: warning: {message}\n"),
        None => format!("headwater: {message}\n"),
    }
}

/// Writes an error with [`format_line`].
pub fn report_error(message: &str) {
    write(format_line(Level::ERROR, message).as_bytes());
}

/// Writes a line, including its line break, or counts it as dropped.
pub fn write(line: &[u8]) {
    match HAS_WRITER.get() {
        Some(true) => QUEUE.push(line),
        _ => QUEUE.write(&mut io::stderr(), line),
    }
}

/// The number of lines that were lost because stderr failed or was too slow.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped.load(Relaxed)
}

/// Waits briefly for queued lines to be written.
pub fn flush() {
    QUEUE.emptied.wait_while_for(&mut QUEUE.pending.lock(), |pending| pending.bytes > 0, FLUSH_TIMEOUT);
}

/// Prints a final message and exits the process.
pub fn exit_with(code: i32, message: &str) -> ! {
    report_error(message);
    flush();
    std::process::exit(code)
}

struct Queue {
    pending: Mutex<Pending>,
    filled: Condvar,
    emptied: Condvar,
    dropped: AtomicU64,
}

struct Pending {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
}

impl Queue {
    const fn new() -> Queue {
        Queue {
            pending: Mutex::new(Pending { lines: VecDeque::new(), bytes: 0 }),
            filled: Condvar::new(),
            emptied: Condvar::new(),
            dropped: AtomicU64::new(0),
        }
    }

    fn push(&self, line: &[u8]) {
        let mut pending = self.pending.lock();
        if pending.bytes + line.len() > MAX_QUEUED_BYTES {
            return crate::count(&self.dropped);
        }
        pending.bytes += line.len();
        pending.lines.push_back(line.to_vec());
        self.filled.notify_one();
    }

    /// Waits for a line and writes it.
    fn write_next(&self, output: &mut impl Write) {
        let mut pending = self.pending.lock();
        self.filled.wait_while(&mut pending, |pending| pending.lines.is_empty());
        let line = pending.lines.pop_front().unwrap_or_default();
        MutexGuard::unlocked(&mut pending, || self.write(output, &line));
        pending.bytes -= line.len();
        if pending.bytes == 0 {
            self.emptied.notify_all();
        }
    }

    fn write(&self, output: &mut impl Write, line: &[u8]) {
        if output.write_all(line).is_err() {
            crate::count(&self.dropped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_dropped_lines_and_resumes() {
        let queue = Queue::new();
        let mut output = Vec::new();
        queue.push(&vec![b'x'; MAX_QUEUED_BYTES - 2]);
        queue.push(b"a\n");
        queue.push(b"b\n");
        assert_eq!(queue.dropped.load(Relaxed), 1);
        queue.write_next(&mut [0_u8; 0].as_mut_slice());
        queue.push(b"c\n");
        queue.write_next(&mut output);
        queue.write_next(&mut output);
        assert_eq!(output, b"a\nc\n");
        assert_eq!((queue.dropped.load(Relaxed), queue.pending.lock().bytes), (2, 0));
    }
}
