//! Batches queued commands into entries and assigns their sequence numbers.

use super::placements;
use super::request::{self, Ids};
use super::send::{self, Attempt, Need};
use super::session::{self, Sessions, retry_backoff};
use super::{FRAME_BYTES, NUMBERED, QUEUED};
use crate::consistency::confirm;
use crate::core::Core;
use crate::error::{Fatal, ProposeError};
use headwater_node_env::{add, count};
use headwater_node_metadata::{Batch, Command, Entry, Outcome, Rejection, RetiredBy, Session, SessionState};
use http::HeaderValue;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum commands per entry.
const MAX_COMMANDS: usize = 256;
/// Size limit of an entry with several commands, since entries are read and sent in batches.
const MAX_PACKED_BYTES: usize = 1 << 20;
/// Maximum placements per entry. A slow policy delays everything behind them, including its own rollback.
const MAX_PLACEMENTS: usize = 32;

/// How long to wait for the leader's response once the entry is in the local view.
const RESPONSE_GRACE: Duration = Duration::from_millis(20);

/// A command and its reply channel.
pub(super) struct QueuedCommand {
    pub command: Command,
    pub size: usize,
    /// The session at the time of the proposal. A command never moves to another session.
    pub session: Session,
    /// The id of the originating request.
    pub request: Option<HeaderValue>,
    pub status: Arc<AtomicU8>,
    pub reply: Reply,
}

impl QueuedCommand {
    /// Claims the command for an entry, unless its caller has cancelled.
    fn take(&self) -> bool {
        let taken = self.status.compare_exchange(QUEUED, NUMBERED, Ordering::AcqRel, Ordering::Acquire);
        taken.is_ok() && !self.reply.is_closed()
    }
}

type Reply = oneshot::Sender<Result<Outcome, ProposeError>>;

/// The commands of one entry and their reply channels.
#[derive(Default)]
struct Packed {
    commands: Vec<Command>,
    /// Ids of the requests that the commands are part of.
    requests: Vec<String>,
    replies: Vec<Reply>,
    /// A command that did not fit into the previous entry.
    left: Option<QueuedCommand>,
}

/// Final result of proposing an entry.
enum EntryResult {
    Outcomes(Vec<Outcome>),
    /// The entry is not in the log, so its number is unused.
    Skipped(Vec<Outcome>),
    Ended(RetiredBy),
    Stopped(String),
}

/// Proposes the queued commands, one entry at a time, until the member stops.
pub(super) async fn run(core: Arc<Core>, sessions: Arc<Sessions>, mut queue: mpsc::Receiver<QueuedCommand>) {
    let mut held: Option<QueuedCommand> = None;
    let mut last: Option<(Session, u64)> = None;
    let mut stop = core.stop.subscribe();
    loop {
        let first = match held.take() {
            Some(first) => first,
            None => tokio::select! {
                biased;
                next = queue.recv() => match next {
                    Some(next) => next,
                    None => return,
                },
                _ = stop.wait_for(|stop| *stop) => return,
            },
        };

        let session = first.session;
        if let Some(error) = session_error(&sessions, session) {
            let _ = first.reply.send(Err(error));
            continue;
        }

        let Packed { commands, requests, replies, left } = pack(&core, first, &mut queue);
        held = left;
        if commands.is_empty() {
            continue;
        }
        let commands = attach_decisions(&core, session, commands).await;

        let number = next_number(&core, session, last);
        count(&core.counters.entries_proposed);
        add(&core.counters.commands_proposed, commands.len() as u64);
        tracing::debug!(
            %session, number, commands = commands.len(), requests = %Ids(&requests),
            "proposing entry"
        );

        let at_ms = core.env.now_ms();
        let batch = Batch { session, number, at_ms, commands };
        let result = tokio::select! {
            biased;
            result = commit_entry(&core, &sessions, batch, &requests) => result,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        if !matches!(result, EntryResult::Skipped(_)) {
            last = Some((session, number));
        }
        respond(&core, &sessions, session, result, replies);
    }
}

/// Why a command of `session` can no longer be proposed.
fn session_error(sessions: &Sessions, session: Session) -> Option<ProposeError> {
    match sessions.current() {
        Ok(current) if current == session => None,
        // Another session has begun since the command was proposed.
        Ok(_) => Some(ProposeError::SessionEnded(RetiredBy::Replaced)),
        Err(error) => Some(error),
    }
}

/// Batches queued commands into one entry, within its limits.
fn pack(core: &Core, first: QueuedCommand, queue: &mut mpsc::Receiver<QueuedCommand>) -> Packed {
    let session = first.session;
    let mut bytes = FRAME_BYTES;
    let mut packed = Packed::default();
    let mut placements = 0;
    let mut next = Some(first);

    while let Some(waiting) = next.take().or_else(|| queue.try_recv().ok()) {
        placements += usize::from(waiting.command.calls_policy());
        let many = packed.commands.len() == MAX_COMMANDS || placements > MAX_PLACEMENTS;
        let capacity = core.settings.entry_limit.min(MAX_PACKED_BYTES);
        let full = many || (!packed.commands.is_empty() && bytes + waiting.size > capacity);
        if waiting.session != session || full {
            packed.left = Some(waiting);
            return packed;
        }

        if waiting.take() {
            bytes += waiting.size;
            packed.commands.push(waiting.command);
            packed.requests.extend(waiting.request.as_ref().and_then(request::text));
            packed.replies.push(waiting.reply);
        }
    }
    packed
}

/// Runs the policy here if apply must not. With one entry in flight, each decision sees this node's earlier ones.
async fn attach_decisions(core: &Core, session: Session, mut commands: Vec<Command>) -> Vec<Command> {
    let view = core.published.view();
    if !view.proposer_decides() || !commands.iter().any(|it| it.as_place().is_some()) {
        return commands;
    }

    tracing::debug!("running the policy on the proposer");
    let placement = core.placement.clone();
    let decide = move || {
        view.attach_decisions(&*placement, session.node, &mut commands);
        commands
    };
    core.env.blocking(decide).await
}

/// The sequence number that follows `last`, the latest entry of this process.
fn next_number(core: &Core, session: Session, last: Option<(Session, u64)>) -> u64 {
    match last {
        Some((of, number)) if of == session => number + 1,
        // Start from the session's sequence number in the state: 0, unless the registration was retried.
        _ => core.published.view().progress(session).map_or(0, |progress| progress.number) + 1,
    }
}

/// Retries an entry with the same sequence number until its outcome is known or its session ends.
async fn commit_entry(
    core: &Arc<Core>,
    sessions: &Sessions,
    batch: Batch,
    requests: &[String],
) -> EntryResult {
    let session = batch.session;
    let number = batch.number;
    let entry = Arc::new(Entry::Batch(batch));
    let mut backoff = retry_backoff();
    let mut first = true;

    loop {
        let need = if first && placements::may_skip(&entry) { Need::UnlessRedundant } else { Need::Always };
        if !first {
            count(&core.counters.repeats);
        }
        first = false;

        let attempt = tokio::select! {
            biased;
            attempt = send::once(core, &entry, requests, need) => attempt,
            result = confirmed(core, session, number) => return result,
        };
        match attempt {
            Attempt::Applied { outcomes, .. } => return classify(core, session, outcomes),
            Attempt::Skipped { index } => {
                core.published.wait_applied(index).await;
                if let Some(outcomes) = placements::redundant_outcomes(core, &entry) {
                    return EntryResult::Skipped(outcomes);
                }
            }
            Attempt::Retry(why) => sessions.set_last_error(why),
            Attempt::Stopped(why) => return EntryResult::Stopped(why),
        }

        tokio::select! {
            biased;
            () = backoff.wait(&core.env) => {}
            result = confirmed(core, session, number) => return result,
        }
    }
}

/// Recovers a lost response from the local view, once a peer confirms the state.
async fn confirmed(core: &Arc<Core>, session: Session, number: u64) -> EntryResult {
    let result = wait_in_view(core, session, number).await;
    core.env.clock.sleep(RESPONSE_GRACE).await;
    confirm(core, core.published.applied(), None).await;
    result
}

/// Waits until the local view has the entry's outcomes, or its session has ended without them.
async fn wait_in_view(core: &Arc<Core>, session: Session, number: u64) -> EntryResult {
    let mut views = core.published.subscribe();
    loop {
        views.mark_unchanged();
        let view = core.published.view();
        let state = view.session_state(session);
        let progress = match state {
            SessionState::Retired(_) => view.retired(session).map(|retired| &retired.progress),
            _ => view.progress(session),
        };

        let last = progress.filter(|progress| progress.number == number);
        if let Some(last) = last.and_then(|progress| progress.last.as_ref()) {
            let outcomes = last.answers.iter().map(|response| response.outcome().clone());
            return EntryResult::Outcomes(outcomes.collect());
        }
        if let SessionState::Retired(by) = state {
            return EntryResult::Ended(by);
        }

        drop(view);
        if views.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Detects rejections that apply to the whole entry.
fn classify(core: &Core, session: Session, outcomes: Vec<Outcome>) -> EntryResult {
    match session::entry_rejection(&outcomes) {
        Some(Rejection::NotRegistered { why: SessionState::Retired(by), .. }) => EntryResult::Ended(*by),
        Some(Rejection::NotRegistered { .. }) => {
            EntryResult::Ended(session::retired(core, session).unwrap_or(RetiredBy::Evicted))
        }
        Some(rejection @ Rejection::Number { .. }) => {
            let why = format!("session {session}: {rejection}");
            core.fatal.report(Fatal::Cloned(why.clone()));
            EntryResult::Stopped(why)
        }
        _ => EntryResult::Outcomes(outcomes),
    }
}

fn respond(core: &Core, sessions: &Sessions, session: Session, result: EntryResult, replies: Vec<Reply>) {
    match result {
        EntryResult::Outcomes(outcomes) | EntryResult::Skipped(outcomes) => {
            debug_assert_eq!(outcomes.len(), replies.len());
            for (outcome, reply) in outcomes.into_iter().zip(replies) {
                let _ = reply.send(Ok(outcome));
            }
        }
        EntryResult::Ended(by) => {
            sessions.ended(session, by);
            for reply in replies {
                let _ = reply.send(Err(ProposeError::SessionEnded(by)));
            }
        }
        EntryResult::Stopped(why) => {
            core.fatal.report(Fatal::Raft(why.clone()));
            for reply in replies {
                let _ = reply.send(Err(ProposeError::Stopped(why.clone())));
            }
        }
    }
}
