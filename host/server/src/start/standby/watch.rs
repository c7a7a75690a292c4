//! Watches the process that serves, until this one should start instead.

use super::presence::{Presence, Search};
use super::{History, Hold};
use crate::Settings;
use crate::credentials::Credentials;
use anyhow::{Context, Result};
use headwater_node_metadata::{NodeId, State};
use headwater_node_restore::standby::{Answer, LatestProcess, Probe, Status};
use headwater_node_restore::starts::{StartRecord, Starts};
use headwater_node_store::{Generation, Store, Stores};
use std::time::Duration;

/// How often a standby reads the answer. It writes a probe in every second round.
const ROUND: Duration = Duration::from_secs(4);
/// Rounds are counted instead of time, so that a pause of the standby does not count.
const MAX_SILENT_ROUNDS: u32 = 6;
/// The same after an answer of a starting process, which answers more often.
const MAX_SILENT_ROUNDS_OF_START: u32 = 3;
/// A start that is held or has hung waits this much longer, so that a standby goes first.
const GIVE_WAY_ROUNDS: u32 = 2;
/// A fresh start that waits reads the records once in this many rounds.
const ROUNDS_PER_READ: u64 = 4;

/// The evidence that nobody serves.
pub(crate) struct Vacancy {
    answer: Option<Answer>,
    latest: LatestProcess,
}

impl Vacancy {
    /// Whether the evidence still holds for a planned restore. Reading the archive can take long.
    pub(crate) async fn holds(
        &self,
        store: &Store,
        generation: Option<Generation>,
        state: &State,
        node: NodeId,
    ) -> bool {
        self.latest.is_unchanged(generation, state, node)
            && Answer::read(store).await.is_ok_and(|answer| answer == self.answer)
    }
}

/// Returns when this process should start again.
pub(crate) async fn wait(stores: &Stores, settings: &Settings, history: &mut History, hold: Option<Hold>) {
    let env = stores.main.env();
    match hold {
        None => tracing::info!("standing by, to serve again if the later process disappears"),
        Some(_) => tracing::info!("earlier starts have failed; checking whether another process runs"),
    }

    history.vacancy = None;
    let process = history.replaced.unwrap_or_else(|| env.entropy.u128());
    let held_until = hold.map(|hold| env.clock.monotonic() + hold.remaining);
    let mut watch = Watch {
        stores,
        settings,
        history,
        held_until,
        unconfirmed: hold,
        search: None,
        answer: None,
        silent_rounds: 0,
        unserved_rounds: 0,
        extra_rounds: GIVE_WAY_ROUNDS,
    };

    let mut is_failing = false;
    for round in 0.. {
        let probe = Probe { process, round, is_from_restore: false, time_ms: Some(env.now_ms()) };
        match watch.round(probe).await {
            Ok(true) => return,
            Ok(false) => is_failing = false,
            Err(error) => {
                if !is_failing {
                    tracing::warn!("cannot find out whether another process serves; will retry: {error:#}");
                }
                is_failing = true;
                // The other process may be unable to answer for the same reason.
                watch.count_again();
            }
        }
        env.clock.sleep(ROUND).await;
    }
}

struct Watch<'a> {
    stores: &'a Stores,
    settings: &'a Settings,
    history: &'a mut History,
    held_until: Option<Duration>,
    /// The hold, until another process has shown that it runs.
    unconfirmed: Option<Hold>,
    search: Option<Search>,
    answer: Option<Answer>,
    /// The rounds since `answer` has changed.
    silent_rounds: u32,
    /// The silent rounds since the last answer of a process that serves.
    unserved_rounds: u32,
    /// The rounds that a start that is held or has hung waits longer than a standby.
    extra_rounds: u32,
}

impl Watch<'_> {
    /// Returns whether to start.
    async fn round(&mut self, probe: Probe) -> Result<bool> {
        let store = &self.stores.main;
        if self.is_alone(probe).await? {
            tracing::info!("no other process runs; starting");
            return Ok(true);
        }

        // After a restart, this process would take its own probes for those of a standby.
        if probe.round.is_multiple_of(2) && self.unconfirmed.is_none() {
            probe.write(store).await?;
        }
        self.count(Answer::read(store).await?);
        if (MAX_SILENT_ROUNDS_OF_START..=MAX_SILENT_ROUNDS).contains(&self.silent_rounds) {
            self.probe_wal_store().await?;
        }

        let is_suspect = self.is_last_speaker_gone() || self.has_waited(MAX_SILENT_ROUNDS);
        let is_read_due = self.history.is_fresh() && probe.round.is_multiple_of(ROUNDS_PER_READ);
        if !is_suspect && !is_read_due {
            return Ok(false);
        }

        let starts = Starts::read(store).await?;
        if self.history.is_fresh() {
            self.history.is_overtaken = self.has_served_meanwhile(starts.last_deployment());
            if self.history.is_overtaken {
                if self.held_until.take().is_some() {
                    tracing::info!("a later deployment serves; standing by");
                    self.unconfirmed = None;
                    self.count_again();
                    return Ok(false);
                }
            } else if self.may_replace(&starts) {
                tracing::info!("starting again, to replace a process that may have earlier settings");
                // It may have lost because it hangs, and would then displace the standby again and again.
                self.history.is_under_way = self.held_until.is_some();
                return Ok(true);
            }
        }

        Ok(is_suspect && self.take_vacancy(&starts).await?)
    }

    /// Returns true once it is known that a hold would protect nobody.
    async fn is_alone(&mut self, probe: Probe) -> Result<bool> {
        let Some(Hold { failures, remaining }) = self.unconfirmed else { return Ok(false) };
        let store = &self.stores.main;
        let search = match self.search {
            Some(search) => search,
            None => *self.search.insert(Search::begin(store, probe).await?),
        };

        match search.poll(store).await? {
            Presence::Absent => return Ok(true),
            Presence::Unknown => {}
            Presence::Present => {
                self.unconfirmed = None;
                tracing::warn!(
                    "the last {failures} starts with these settings have failed, so this one waits {} s before it \
                     replaces a process that works. Their logs name the cause. To start now, change a setting or stop \
                     the other containers",
                    remaining.as_secs()
                );
            }
        }
        Ok(false)
    }

    fn count(&mut self, answer: Option<Answer>) {
        if answer == self.answer {
            self.silent_rounds += 1;
            self.unserved_rounds += 1;
            return;
        }

        self.silent_rounds = 0;
        if matches!(answer.and_then(|answer| answer.status), Some(Status::Serving) | None) {
            self.unserved_rounds = 0;
        }
        if self.answer.zip(answer).is_some_and(|(last, next)| last.declaration != next.declaration) {
            // Another process has had its turn, so this one goes before that one's restart.
            self.extra_rounds = GIVE_WAY_ROUNDS - 1;
        }
        self.answer = answer;
    }

    fn count_again(&mut self) {
        self.answer = None;
        self.silent_rounds = 0;
        self.unserved_rounds = 0;
    }

    /// A process does not answer while its WAL store fails. If that is so here too, a return would not help.
    async fn probe_wal_store(&self) -> Result<()> {
        let Some(url) = self.settings.wal_store() else { return Ok(()) };
        let store = self.stores.open_wal_store(url)?;
        let probed = store.env().timeout(ROUND, store.probe()).await;
        Ok(probed.context("the WAL store does not respond")??)
    }

    fn has_waited(&self, rounds: u32) -> bool {
        // After a long silence before the last answer, a standby has had its chance to go first.
        let earlier_silence = self.unserved_rounds - self.silent_rounds;
        let may_fail = self.held_until.is_some() || self.history.has_hung;
        let gives_way = may_fail && earlier_silence < MAX_SILENT_ROUNDS;
        self.silent_rounds == rounds + if gives_way { self.extra_rounds } else { 0 }
    }

    /// Whether this round shows early that the author of the answer is gone.
    fn is_last_speaker_gone(&self) -> bool {
        match self.answer.and_then(|answer| answer.status) {
            Some(Status::Stopped) => self.has_waited(0),
            Some(Status::Starting) => self.has_waited(MAX_SILENT_ROUNDS_OF_START),
            Some(Status::Serving) | None => false,
        }
    }

    fn has_served_meanwhile(&self, record: Option<&StartRecord>) -> bool {
        record.is_some_and(|record| record.served > self.history.epoch_at_start)
    }

    /// Whether a fresh start may go ahead: its hold is over, or it has lost only to a standby.
    fn may_replace(&self, starts: &Starts) -> bool {
        match self.held_until {
            Some(until) => self.stores.main.env().clock.monotonic() >= until,
            None => self.has_served_meanwhile(starts.last_served()),
        }
    }

    /// Returns whether nobody serves, and this process may.
    async fn take_vacancy(&mut self, starts: &Starts) -> Result<bool> {
        let store = &self.stores.main;
        let settings = self.settings;

        // A start in between may have overwritten an answer, so an interrupted silence must be longer.
        let are_all_silent =
            self.silent_rounds >= MAX_SILENT_ROUNDS || self.unserved_rounds > MAX_SILENT_ROUNDS;
        let mut silent = starts.declarations();
        match self.answer {
            // Release 0.1.4 declares itself only in its answers.
            Some(answer) if answer.status.is_none() => silent.push(answer.declaration),
            // The start that has spoken last may have failed before it replaced anybody.
            Some(answer) if !are_all_silent => silent.retain(|it| *it == answer.declaration),
            _ => {}
        }

        let latest = LatestProcess::read(store, settings.node_id(), settings.node.data.clone()).await?;
        let latest = latest.filter(|latest| latest.is_among(&silent, self.history.replaced));
        if self.held_until.is_some() {
            return Ok(latest.is_some() || are_all_silent);
        }
        let Some(latest) = latest else {
            if are_all_silent {
                tracing::info!(
                    "the later process does not run with --single, so this one does not replace it unless restarted"
                );
            }
            return Ok(false);
        };

        let successor = self.history.find_successor(starts).cloned();
        if let Some(successor) = &successor
            && let Err(refusal) =
                Credentials::load(settings, store.env())?.restrict(settings, successor, store.env())
        {
            tracing::error!("{refusal}");
            return Ok(false);
        }
        tracing::warn!("the later process has stopped or no longer responds; serving again");
        self.history.successor = successor;
        self.history.vacancy = Some(Vacancy { answer: self.answer, latest });
        Ok(true)
    }
}
