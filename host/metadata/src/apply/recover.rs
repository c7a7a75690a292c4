//! Recovery of ended sessions: `RecoverSession`, `KeepLog`.
//!
//! Recovery arrives in bounded parts from any registered session, possibly two at once. Each stream is
//! checked separately: one that is no longer open in that session and epoch was already released.

use super::ownership::release_ownership;
use super::{Apply, CommandResult, Done};
use crate::closing::{CloseReasons, Renewal};
use crate::command::{Answer, Recovered, Rejection};
use crate::model::*;

impl Apply<'_> {
    pub(super) fn recover_session(
        &mut self,
        session: Session,
        streams: &[Recovered],
        last: bool,
        reasons: &CloseReasons,
    ) -> CommandResult {
        let retired = self.state.retired(session).ok_or(Rejection::NotRetired(session))?;
        if retired.recovered {
            return Ok(Done::Redundant(Answer::Refused(Vec::new())));
        }

        let owner = match retired.keeps_streams() {
            true => Ownership::Placed(session.node),
            false => Ownership::Released(session.node),
        };
        // Restored if the last part is rejected. The clone only increments a few reference counts.
        let before = last.then(|| self.state.clone());

        let mut skipped = Vec::new();
        let mut lost = Vec::new();
        for (n, found) in streams.iter().enumerate() {
            let more = streams.get(n + 1).is_some_and(|next| next.run.stream == found.run.stream);
            match self.recover_stream(session, owner, found, more, reasons) {
                Ok(()) => lost.extend(found.damaged.then_some(found.run.stream)),
                Err(why) => skipped.push((found.run.stream, why)),
            }
        }
        if !lost.is_empty() {
            self.state.retired.modify(&session, |retired| retired.lost.append(&mut lost));
        }

        let Some(before) = before else {
            let nothing = skipped.len() == streams.len();
            let answer = Answer::Refused(skipped);
            return Ok(if nothing { Done::Redundant(answer) } else { Done::Applied(answer) });
        };

        let open = self.state.open_count(session);
        if open > 0 {
            *self.state = before;
            return Err(Rejection::StillOpen(open));
        }
        self.finish(session);
        Ok(Done::Applied(Answer::Refused(skipped)))
    }

    /// Commits the recovered run and releases the stream, unless `more` runs follow.
    fn recover_stream(
        &mut self,
        session: Session,
        owner: Ownership,
        found: &Recovered,
        more: bool,
        reasons: &CloseReasons,
    ) -> Result<(), Rejection> {
        let stream = self.stream_at(found.run.stream, found.run.epoch)?;
        if stream.ownership != Ownership::Opened(session) {
            return Err(Rejection::NotOpen(session));
        }
        self.check_commit(stream, &found.run)?;

        let closes = found.run.eof && !stream.eof;
        self.state.add_run(&found.run);
        if closes && let Some(reason) = reasons.get(&found.run.stream) {
            self.state.record_close_reason(found.run.stream, *reason);
        }
        if more {
            return Ok(());
        }

        self.state.change_stream(found.run.stream, |stream| {
            release_ownership(stream, owner);
            stream.touched_ms = stream.touched_ms.max(found.now_ms);
        });
        self.state.renew_close_timer(found.run.stream, Renewal::at(found.now_ms));
        if found.damaged {
            self.state.record_loss(found.run.stream);
        } else {
            self.doubt_lost_tail(session, found.run.stream);
        }
        Ok(())
    }

    pub(super) fn keep_log(&mut self, session: Session) -> CommandResult {
        let retired = self.state.retired(session).ok_or(Rejection::NotRetired(session))?;
        if retired.unexplained {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.retired.modify(&session, |retired| retired.unexplained = true);
        Ok(Done::Applied(Answer::Done))
    }

    /// Marks the session recovered and drops its cached outcomes, which no proposer needs any more.
    fn finish(&mut self, session: Session) {
        if let Some(mut retired) = self.state.retired(session).cloned() {
            retired.recovered = true;
            retired.progress.last = None;
            if retired.added.crashed {
                retired.added.recovered_ms = Some(self.at_ms);
            }
            self.state.put_retired(retired);
        }
    }
}
