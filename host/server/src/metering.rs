//! Adds this node's counts to the totals in the metadata. See `docs/design/lifecycle.md`.
//!
//! A report keeps its number and contents until it has an outcome, so repeating it is harmless in any later session or
//! process. Meanwhile, further counts add up in the ledger.

use crate::{Components, Phase};
use headwater_node_metadata::metering::{Counts, Report};
use headwater_node_metadata::{Command, Outcome, View};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

const INTERVAL: Duration = Duration::from_secs(10);
/// Limits of one report, because its entry holds up those behind it.
const MAX_PREFIXES: usize = 5_000;
const MAX_PREFIX_BYTES: usize = 1 << 20;
/// In the data directory. Holds the counts that could not be reported.
const FILE: &str = "unreported-usage";

/// Reports the counts of one process.
pub(crate) struct Metering {
    parts: Arc<Components>,
    backlog: Mutex<Backlog>,
}

struct Backlog {
    /// The reports without an outcome, in order.
    reports: VecDeque<Report>,
    /// When the counts in the ledger begin.
    from_ms: u64,
    has_file: bool,
}

impl Metering {
    /// Continues with what the previous process could not report.
    pub(crate) fn load(parts: Arc<Components>) -> Metering {
        let file = file(&parts);
        let contents = parts.env.disk.read(&file);
        let has_file = !contents.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);

        let mut reports = VecDeque::new();
        match contents.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(saved) => reports = saved,
            Err(error) if has_file => {
                tracing::warn!(%error, file = %file.display(), "cannot read unreported usage; the totals will lack it");
            }
            Err(_) => {}
        }

        let backlog = Backlog { reports, from_ms: now_ms(&parts), has_file };
        Metering { parts, backlog: Mutex::new(backlog) }
    }

    /// Reports periodically. While that fails, the counts are saved as often.
    pub(crate) async fn run(&self) -> Infallible {
        let mut phase = self.parts.phase.subscribe();
        drop(phase.wait_for(|phase| matches!(phase, Phase::Serving(_))).await);

        loop {
            if self.report().await.is_none() {
                self.save().await;
            }
            self.parts.env.clock.sleep(INTERVAL).await;
        }
    }

    /// Reports all counts so far. Returns `None` if some may remain.
    pub(crate) async fn report(&self) -> Option<()> {
        let parts = &self.parts;
        let mut backlog = self.backlog.lock().await;
        self.propose(&mut backlog).await?;

        // The counts in the file are about to be numbered anew.
        if backlog.has_file {
            let disk = parts.env.disk.clone();
            let file = file(parts);
            let removed = parts.env.blocking(move || disk.remove(&file)).await;
            if let Err(error) = removed {
                tracing::warn!(%error, "failed to remove the file of unreported usage");
            }
            backlog.has_file = false;
        }

        {
            let view = parts.metadata.view();
            // Only then does the view have all earlier reports of this node.
            parts.own_session(&view)?;
            let counts = parts.frontend.ledger().collect(&view);
            let reports = self.next_reports(&backlog, &view, counts);
            backlog.reports.extend(reports);
            backlog.from_ms = now_ms(parts);
        }
        self.propose(&mut backlog).await
    }

    /// Writes the unreported counts to the data directory, for the next process.
    pub(crate) async fn save(&self) {
        let parts = &self.parts;
        let mut backlog = self.backlog.lock().await;
        let mut reports = backlog.reports.clone();
        {
            let view = parts.metadata.view();
            reports.extend(self.next_reports(&backlog, &view, parts.frontend.ledger().uncollected(&view)));
        }
        if reports.is_empty() {
            return;
        }

        backlog.has_file = true;
        let disk = parts.env.disk.clone();
        let file = file(parts);
        let write = move || disk.write_atomic(&file, &serde_json::to_vec(&reports)?);
        if let Err(error) = parts.env.blocking(write).await {
            tracing::warn!(%error, "failed to save unreported usage in the data directory");
        }
    }

    async fn propose(&self, backlog: &mut Backlog) -> Option<()> {
        while let Some(report) = backlog.reports.front() {
            match self.parts.metadata.propose(Command::AddUsage(report.clone())).await {
                Ok(Outcome::Applied(_) | Outcome::Redundant(_)) => backlog.reports.pop_front(),
                failure => {
                    tracing::debug!(?failure, "failed to report usage");
                    return None;
                }
            };
        }
        Some(())
    }

    /// Divides counts into the reports that follow the backlog. Below cluster version 23, there are none.
    fn next_reports(&self, backlog: &Backlog, view: &View, counts: Vec<(Arc<str>, Counts)>) -> Vec<Report> {
        let last_queued = backlog.reports.back().map_or(0, |report| report.number);
        let mut number = last_queued.max(view.last_usage_report(self.parts.node));
        let to_ms = now_ms(&self.parts);

        let mut reports = Vec::new();
        let mut rest = counts.into_iter().peekable();
        while view.has_metering() && rest.peek().is_some() {
            let mut counts = Vec::new();
            let mut bytes = 0;
            while let Some(row) = rest.next_if(|_| counts.len() < MAX_PREFIXES && bytes < MAX_PREFIX_BYTES) {
                bytes += row.0.len();
                counts.push(row);
            }

            number += 1;
            reports.push(Report { number, from_ms: backlog.from_ms, to_ms, counts });
        }
        reports
    }
}

fn file(parts: &Components) -> PathBuf {
    parts.settings.node.data.join(FILE)
}

/// Cluster time if it is known, so that one wrong clock does not make totals look outdated.
fn now_ms(parts: &Components) -> u64 {
    parts.metadata.lease().earliest_ms().unwrap_or_else(|| parts.env.now_ms())
}
