//! Runs the body of a test with a timeout, and prints its last requests and the nodes' logs when it fails.

use crate::exchanges;
use anyhow::{Context, Result};
use std::cell::RefCell;
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

thread_local! {
    static DIRECTORIES: RefCell<Vec<PathBuf>> = const { RefCell::new(Vec::new()) };
}

const LINES: usize = 60;

// Both are shorter than the timeouts in .config/nextest.toml, which kill a test without printing logs.
const TIMEOUT: Duration = Duration::from_secs(4 * 60);
const LONG_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);

/// Runs one test. If it passes, its clusters' directories are deleted. If it fails, they are kept, and its last
/// requests and the end of each log are printed.
pub fn run(test: impl Future<Output = Result<()>>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("cannot start a runtime");
    exchanges::start_recording();
    let mut cleanup = Cleanup { passed: false };
    match runtime.block_on(with_timeout(test)) {
        Ok(()) => cleanup.passed = true,
        Err(error) => {
            drop(cleanup);
            panic!("{error:#}");
        }
    }
}

async fn with_timeout(test: impl Future<Output = Result<()>>) -> Result<()> {
    let timeout = if crate::is_long() { LONG_TIMEOUT } else { TIMEOUT };
    tokio::time::timeout(timeout, test).await.with_context(|| format!("test timed out after {timeout:?}"))?
}

/// A new directory for a test that starts nodes without a cluster. [`run`] treats it like a cluster's.
pub fn test_dir() -> Result<PathBuf> {
    let dir = create_directory(&std::env::temp_dir(), "headwater-test")?;
    ended(dir.clone());
    Ok(dir)
}

pub(crate) fn create_directory(parent: &Path, prefix: &str) -> Result<PathBuf> {
    static NUMBER: AtomicU32 = AtomicU32::new(1);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let dir = parent.join(format!("{prefix}-{}-{number}", std::process::id()));
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(&dir)?;
    Ok(dir)
}

/// Registers the directory of a dropped cluster, to be handled once the test's result is known.
pub(crate) fn ended(dir: PathBuf) {
    DIRECTORIES.with_borrow_mut(|directories| directories.push(dir));
}

struct Cleanup {
    passed: bool,
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        let requests = exchanges::take();
        if !self.passed {
            println!("--- the test's last requests\n{}", requests.join("\n"));
        }

        for dir in DIRECTORIES.take() {
            if self.passed {
                let _ = fs::remove_dir_all(&dir);
            } else {
                print_logs(&dir);
            }
        }
    }
}

/// Prints the end of every log in a cluster's directory.
fn print_logs(dir: &Path) {
    println!("--- the cluster's files are in {}", dir.display());
    let Ok(entries) = fs::read_dir(dir) else { return };
    let mut logs: Vec<PathBuf> =
        entries.flatten().map(|e| e.path()).filter(|p| p.extension().is_some_and(|e| e == "log")).collect();
    logs.sort();
    for log in logs {
        let text = String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        println!("--- {} ({} lines, the last {LINES})", log.display(), lines.len());
        for line in &lines[lines.len().saturating_sub(LINES)..] {
            println!("{line}");
        }
    }
}
