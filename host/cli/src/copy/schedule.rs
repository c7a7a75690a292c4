//! Remembers every selected stream, and visits those that a round needs.

use super::job::Job;
use super::progress::State;
use super::selection::Selection;
use super::side::Failure;
use super::{CopyArgs, QUICK_VISIT, Run, SLOTS, STREAMS};
use crate::output::format::sanitize;
use crate::paths;
use anyhow::Result;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    /// Copies new data. It does not read closed streams, because that would keep them from expiring.
    Poll,
    /// Checks both sides when no named stream is open. Following goes on if it finds one, so it retries no failure.
    Check,
    /// Checks both sides of every stream, whatever became of it.
    Last,
    /// Visits the copies that a long check has brought close to their TTL, or past it.
    Renewal,
}

#[derive(Default)]
pub(crate) struct Schedule {
    entries: BTreeMap<String, Box<Entry>>,
}

struct Entry {
    job: Job,
    /// `None` if the stream has appeared and was not yet visited.
    state: Option<State>,
}

impl Schedule {
    /// A name that returns keeps its job, which knows about the earlier copy.
    pub(crate) fn add(&mut self, run: &Run, jobs: impl Iterator<Item = Job>) {
        for job in jobs {
            let entry = self.entries.entry(job.source_path.clone());
            entry.or_insert_with(|| Box::new(Entry { job, state: None })).set_state(run, None);
        }
        run.progress.streams.set(self.entries.len() as u64);
    }

    pub(crate) async fn visit(
        &mut self,
        run: &Run,
        args: &CopyArgs,
        selection: &Selection,
        round: Round,
    ) -> Result<()> {
        let now = run.env.clock.monotonic();
        let is_check = matches!(round, Round::Check | Round::Last);
        let due: Vec<_> =
            self.entries.values_mut().filter(|entry| entry.is_due(selection, round, now)).collect();
        if args.follow && is_check {
            run.progress.unchecked.set(due.len() as u64);
        }
        let mut waiting = due.into_iter().map(|entry| async move {
            let started = run.env.clock.monotonic();
            let result = entry.job.catch_up(run, is_check).await;
            if round == Round::Last {
                entry.job.finish();
            }
            entry.record(run, args, result).map(|()| run.env.clock.monotonic() - started)
        });

        let mut width = args.parallel.unwrap_or(SLOTS);
        let mut visits = FuturesUnordered::new();
        loop {
            visits.extend(waiting.by_ref().take(usize::from(width).saturating_sub(visits.len())));
            let Some(took) = visits.next().await.transpose()? else { return Ok(()) };
            width = args.parallel.unwrap_or_else(|| next_width(width, took));
            run.progress.unchecked.update(|count| count.saturating_sub(1));
        }
    }

    pub(crate) fn failed_paths(&self) -> impl Iterator<Item = &String> {
        self.entries.iter().filter(|(_, entry)| entry.state == Some(State::Failed)).map(|(path, _)| path)
    }

    pub(crate) fn is_every_source_missing(&self) -> bool {
        self.entries.values().all(|entry| entry.state == Some(State::Gone) && !entry.job.has_found_source)
    }
}

impl Entry {
    fn is_due(&self, selection: &Selection, round: Round, now: Duration) -> bool {
        let is_listed = || selection.is_listed(&self.job.source_path);
        match self.state {
            Some(State::Failed) => round == Round::Last,
            Some(State::Skipped) => false,
            _ if round == Round::Renewal => self.job.needs_renewal(now),
            None | Some(State::Open) => true,
            Some(State::Closed) => round != Round::Poll || is_listed() == Some(false),
            Some(State::Gone) => is_listed().unwrap_or(round != Round::Poll),
        }
    }

    /// Reports the result of a visit. Fails if the whole command must stop.
    fn record(&mut self, run: &Run, args: &CopyArgs, result: Result<State>) -> Result<()> {
        let name = paths::display(&self.job.source_path);
        let state = match result {
            Ok(state) => state,
            Err(error) => {
                let failure = error.downcast_ref::<Failure>();
                if failure.is_some_and(Failure::affects_all_streams) {
                    return Err(error.context(format!("stopped at {name} (repeat the command to resume)")));
                }
                let can_skip = args.names.is_some() && failure.is_some_and(Failure::is_source_gone);
                let remedy = if can_skip {
                    "; correct the name, or pass --skip-missing if it has expired"
                } else {
                    ""
                };
                note!("cannot copy {name}: {}{remedy}", sanitize(&format!("{error:#}")));
                State::Failed
            }
        };
        if state == State::Gone && self.state != Some(State::Gone) {
            note!("{name} is no longer at the source");
        }
        self.set_state(run, Some(state));
        Ok(())
    }

    fn set_state(&mut self, run: &Run, state: Option<State>) {
        if let Some(previous) = std::mem::replace(&mut self.state, state) {
            run.progress.count(previous).update(|count| count - 1);
        }
        if let Some(state) = state {
            run.progress.count(state).update(|count| count + 1);
        }
    }
}

/// How many streams may be in progress, after one that `took` this long.
fn next_width(width: u16, took: Duration) -> u16 {
    let next = if took < QUICK_VISIT { width + 1 } else { width - 1 };
    next.clamp(SLOTS, STREAMS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_width_follows_the_destination_within_its_bounds() {
        let after = |width, streams, took| (0..streams).fold(width, |width, _| next_width(width, took));
        assert_eq!(after(SLOTS, 10, Duration::ZERO), SLOTS + 10);
        assert_eq!(after(SLOTS, 1000, Duration::ZERO), STREAMS);
        assert_eq!(after(STREAMS, 10, QUICK_VISIT), STREAMS - 10);
        assert_eq!(after(STREAMS, 1000, QUICK_VISIT), SLOTS);
    }
}
