//! Keeps an automatic restore of a copy from sealing a WAL store that the original cluster still uses.
//!
//! This catches what the location in the WAL store cannot: a copy at the same path on another machine, and an
//! original whose release records no location.

use super::{Restore, archive_of};
use crate::standby::{Answer, Probe};
use anyhow::Result;
use futures_util::future::{Either, select};
use headwater_node_store::{Store, StoreError};
use std::pin::pin;
use std::time::Duration;

/// A serving process looks for a probe twice in this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const FENCE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Fails if a process still writes to a separate WAL store, unless it shows that it uses this very main store.
pub(super) async fn check(restore: &Restore) -> Result<()> {
    let Restore { env, store, state, .. } = restore;
    let writer = state.sessions().find(|live| state.wal_store(live.session).is_some()).map(|live| live.nonce);
    // The original cluster would seal the WAL of a retired session too.
    let Some(writer) = writer else { return Ok(()) };

    // Both begin now, because a predecessor that is stopped meanwhile answers only as it exits.
    let idle = pin!(restore.idle_wal_stores());
    let answered = pin!(wait_for_answer(store, writer));
    let Either::Left((Err(refusal), answered)) = select(idle, answered).await else { return Ok(()) };
    let fenced = pin!(wait_for_fence(restore));
    match env.timeout(ANSWER_TIMEOUT, select(answered, fenced)).await {
        Some(Either::Left(_)) => return Ok(()),
        // A fenced writer no longer answers, and the growth may have been its seal.
        Some(Either::Right(_)) => return restore.idle_wal_stores().await.map(drop),
        None => {}
    }
    // A probe that remains does no harm.
    let _ = Probe::delete(store).await;
    Err(refusal)
}

/// Resolves once another restore has begun to replace the same generation, and has had the time to seal its WALs.
async fn wait_for_fence(restore: &Restore) {
    let Some(generation) = restore.previous else { return std::future::pending().await };
    let archive = archive_of(&restore.store, generation);
    loop {
        let is_superseded = matches!(archive.is_superseded().await, Ok(true));
        restore.env.clock.sleep(FENCE_POLL_INTERVAL).await;
        if is_superseded {
            return;
        }
    }
}

/// Resolves once the process with the nonce `writer` has answered a new probe in this store.
async fn wait_for_answer(store: &Store, writer: u128) {
    while ask(store, writer).await.is_err() {
        store.env().clock.sleep(POLL_INTERVAL).await;
    }
}

async fn ask(store: &Store, writer: u128) -> Result<(), StoreError> {
    let process = store.env().entropy.u128();
    let mut probe = Probe::replacing(Probe::read(store).await?, process);
    let before = Answer::read(store).await?;
    probe.write(store).await?;
    let mut is_only_probe = true;
    loop {
        store.env().clock.sleep(POLL_INTERVAL).await;
        let answer = Answer::read(store).await?;
        let found = Probe::read(store).await?;
        if found != Some(probe) {
            if found.is_some_and(|found| !found.is_from_restore) {
                probe = Probe::replacing(found, process);
            }
            is_only_probe = false;
            probe.write(store).await?;
        }
        let Some(answer) = answer.filter(|answer| answer.declaration.process == writer) else { continue };
        // A replica of the store also receives answers, but to the probes of others.
        let is_proof = match answer.status {
            Some(_) => answer.probe.is_some_and(|answered| answered.process == process),
            // Release 0.1.4 does not repeat the probe.
            None => is_only_probe && Some(answer) != before,
        };
        if is_proof {
            return Ok(());
        }
    }
}
