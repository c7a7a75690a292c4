//! Runs the body of a test with a timeout, and prints the nodes' logs when it fails.

use anyhow::{Context, Result};
use std::cell::RefCell;
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

thread_local! {
    static FOLDERS: RefCell<Vec<PathBuf>> = const { RefCell::new(Vec::new()) };
}

const LINES: usize = 60;

// Both are shorter than the timeouts in .config/nextest.toml, which kill a test without printing logs.
const TIMEOUT: Duration = Duration::from_secs(4 * 60);
const LONG_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);

/// Runs one test. Its clusters' folders are deleted when it passes; when it fails the ends of their
/// logs are printed and the folders stay.
pub fn run(test: impl Future<Output = Result<()>>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("cannot start a runtime");
    let mut verdict = Verdict { passed: false };
    match runtime.block_on(with_timeout(test)) {
        Ok(()) => verdict.passed = true,
        Err(error) => {
            drop(verdict);
            panic!("{error:#}");
        }
    }
}

async fn with_timeout(test: impl Future<Output = Result<()>>) -> Result<()> {
    let timeout = if crate::is_long() { LONG_TIMEOUT } else { TIMEOUT };
    tokio::time::timeout(timeout, test).await.with_context(|| format!("test timed out after {timeout:?}"))?
}

/// Told by a cluster that ends: its folder waits for the verdict.
pub(crate) fn ended(folder: PathBuf) {
    FOLDERS.with_borrow_mut(|folders| folders.push(folder));
}

struct Verdict {
    passed: bool,
}

impl Drop for Verdict {
    fn drop(&mut self) {
        for folder in FOLDERS.take() {
            if self.passed {
                let _ = fs::remove_dir_all(&folder);
            } else {
                print_logs(&folder);
            }
        }
    }
}

/// Prints the end of every log in a cluster's folder.
fn print_logs(folder: &Path) {
    println!("--- what the cluster left is in {}", folder.display());
    let Ok(entries) = fs::read_dir(folder) else { return };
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
