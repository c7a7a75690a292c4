//! Finds out through the store whether another process runs. Its objects outlast it, so only a change is evidence.

use headwater_node_archive::Archive;
use headwater_node_raft::ClusterId;
use headwater_node_restore::standby::{Answer, Probe, Status};
use headwater_node_restore::starts::Starts;
use headwater_node_store::{Store, StoreError};
use std::time::Duration;

/// Within this time, a process that waits writes a probe, and one that starts or serves answers one.
const MAX_SILENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a process that starts or serves answers a new probe.
pub(crate) async fn is_answered(store: &Store) -> Result<bool, StoreError> {
    let env = store.env();
    let before = Answer::read(store).await?;
    Probe::replacing(Probe::read(store).await?, env.entropy.u128()).write(store).await?;

    let deadline = env.clock.monotonic() + MAX_SILENCE;
    while env.clock.monotonic() < deadline {
        env.clock.sleep(POLL_INTERVAL).await;
        let answer = Answer::read(store).await?;
        if answer != before && answer.is_some_and(|answer| answer.status != Some(Status::Stopped)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether there is a process for which to hold a start.
pub(super) enum Presence {
    Present,
    Absent,
    Unknown,
}

/// Looks for any other process. The silence counts from the time in the probe, so a restart does not prolong it.
#[derive(Clone, Copy)]
pub(super) struct Search {
    answer: Option<Answer>,
    probed_ms: Option<u64>,
    deadline: Duration,
}

impl Search {
    /// Writes `own` only if silence after the stored probe would prove nothing.
    pub(crate) async fn begin(store: &Store, own: Probe) -> Result<Search, StoreError> {
        let env = store.env();
        let starts = Starts::read(store).await?;
        let probe = Probe::read(store).await?;
        let answer = Answer::read(store).await?;

        let is_age_unknown = probe.is_some_and(|probe| probe.time_ms.is_none_or(|time| time > env.now_ms()));
        let is_pending = probe.is_some_and(|probe| awaits_answer(probe, answer, &starts));
        let mut probed_ms = probe.and_then(|probe| probe.time_ms);
        if is_age_unknown || (!is_pending && may_standby_serve(store, &starts).await?) {
            own.write(store).await?;
            probed_ms = own.time_ms;
        }

        let silence =
            probed_ms.map_or(MAX_SILENCE, |time| Duration::from_millis(env.now_ms().saturating_sub(time)));
        let deadline = env.clock.monotonic() + MAX_SILENCE.saturating_sub(silence);
        Ok(Search { answer, probed_ms, deadline })
    }

    pub(crate) async fn poll(&self, store: &Store) -> Result<Presence, StoreError> {
        let is_overdue = store.env().clock.monotonic() >= self.deadline;
        let probed_ms = Probe::read(store).await?.and_then(|probe| probe.time_ms);

        if probed_ms != self.probed_ms || Answer::read(store).await? != self.answer {
            Ok(Presence::Present)
        } else if is_overdue {
            Ok(Presence::Absent)
        } else {
            Ok(Presence::Unknown)
        }
    }
}

/// A process answers each probe once, and a later start may have overwritten that answer.
fn awaits_answer(probe: Probe, answer: Option<Answer>, starts: &Starts) -> bool {
    // A restore rewrites a probe with its own nonce, and an earlier release repeats it without the time.
    let is_same = |repeated: Probe| repeated.time_ms == probe.time_ms || repeated.process == probe.process;
    probe.time_ms > starts.last_time_ms() && !answer.and_then(|answer| answer.probe).is_some_and(is_same)
}

/// Whether a standby has returned and was not fenced since. It then writes nothing unless it is asked.
async fn may_standby_serve(store: &Store, starts: &Starts) -> Result<bool, StoreError> {
    for record in starts.returns() {
        if !Archive::new(store, ClusterId(record.declaration.cluster)).is_superseded().await? {
            return Ok(true);
        }
    }
    Ok(false)
}
