//! `headwater purge`.

use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{byte_size, plural, sanitize};
use crate::output::{out, print_json};
use anyhow::{bail, ensure};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::purge::{Purge, PurgeRequest, PurgeStep};
use headwater_node_env::Env;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const PATH: &str = "/admin/purge";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Changing figures are printed at most this often.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long one cause may hold the purge up. A failover or a restart takes less.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Clone, Debug)]
pub(crate) struct PurgeArgs {
    /// Show progress until the data is gone. Exits with 1 if the same cause holds the purge up for 30 seconds,
    /// or if a bucket with versioning may keep the data.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

pub(crate) async fn run(PurgeArgs { wait, admin }: PurgeArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env.clone())?;
    let body = client.submit(PATH, &PurgeRequest::default()).await?;
    let body = if wait { wait_until_done(&client, &env, body).await? } else { body };
    let purge: Purge = decode(&body)?;
    match purge.step {
        _ if admin.json => print_json(&body),
        PurgeStep::Done if !purge.warnings.is_empty() => {
            out!("deleted data is removed from the current objects of the stores: {}", work(&purge));
        }
        PurgeStep::Done => out!("deleted data is erased from the stores: {}", work(&purge)),
        _ => {
            purge.blockers.iter().for_each(|blocker| note!("blocked: {}", sanitize(blocker)));
            out!("purge started; `headwater purge --wait` returns when the data is gone");
        }
    }

    let remainder = sanitize(&purge.warnings.join("; "));
    if !remainder.is_empty() {
        ensure!(!wait, "the purge is not complete: {remainder}");
        note!("warning: {remainder}");
    }
    Ok(Exit::Done)
}

async fn wait_until_done(client: &AdminClient, env: &Env, first: Value) -> anyhow::Result<Value> {
    let mut request = PurgeRequest::default();
    request.index = Some(decode::<Purge>(&first)?.index);
    let mut response = anyhow::Ok(first);
    let mut progress = Progress::default();
    let mut causes = Causes::default();

    loop {
        let now = env.clock.monotonic();
        let blockers = match response {
            Ok(body) => {
                let purge: Purge = decode(&body)?;
                if purge.step == PurgeStep::Done {
                    return Ok(body);
                }
                progress.show(&purge, now);
                causes.forget_after_progress(purge.rewritten_objects);
                purge.blockers
            }
            Err(error) => vec![format!("{error:#}")],
        };

        for blocker in blockers.iter().map(|blocker| sanitize(blocker)) {
            match causes.age(&blocker, now) {
                None => note!("blocked: {blocker}"),
                Some(age) if age >= BLOCKED_TIMEOUT => {
                    bail!(
                        "the purge is not complete: {blocker}. Run `headwater purge --wait` again afterwards"
                    );
                }
                Some(_) => {}
            }
        }

        env.clock.sleep(POLL_INTERVAL).await;
        response = client.submit(PATH, &request).await;
    }
}

/// When each cause first held the purge up. A new attempt has no blockers until it fails, so only progress shows that a
/// cause has ended.
#[derive(Default)]
struct Causes {
    since: BTreeMap<String, Duration>,
    rewritten_objects: u64,
}

impl Causes {
    fn forget_after_progress(&mut self, rewritten_objects: u64) {
        if rewritten_objects > self.rewritten_objects {
            *self = Causes { since: BTreeMap::new(), rewritten_objects };
        }
    }

    /// Returns `None` for a new cause.
    fn age(&mut self, blocker: &str, now: Duration) -> Option<Duration> {
        let cause = cause_of(blocker);
        let since = self.since.get(&cause).copied();
        self.since.entry(cause).or_insert(now);
        since.map(|since| now.saturating_sub(since))
    }
}

/// A blocker without what changes with each attempt: the keys of objects, and the error that it quotes after a colon
/// or in parentheses.
fn cause_of(blocker: &str) -> String {
    let mut statement = blocker;
    for separator in [": ", " ("] {
        if let Some((before, _)) = statement.split_once(separator) {
            statement = before;
        }
    }
    let words: Vec<&str> = statement.split(' ').filter(|word| !word.contains('/')).collect();
    words.join(" ")
}

/// The progress lines printed so far. Repeated attempts do not repeat them.
#[derive(Default)]
struct Progress {
    lines: Vec<String>,
    last: Option<(PurgeStep, Duration)>,
}

impl Progress {
    fn show(&mut self, purge: &Purge, now: Duration) {
        let line = match &purge.step {
            PurgeStep::Objects if purge.unchecked_objects > 0 => {
                format!("checking data objects: {} left", purge.unchecked_objects)
            }
            PurgeStep::Objects if purge.found_objects > 0 => format!(
                "rewriting data objects: {} of {} done, {} copied",
                purge.rewritten_objects,
                purge.found_objects,
                byte_size(purge.copied_bytes)
            ),
            PurgeStep::Wals => "deleting old write-ahead logs".to_owned(),
            PurgeStep::Deleting => "deleting unused objects".to_owned(),
            _ => return,
        };
        let is_recent =
            |(step, at): &(PurgeStep, Duration)| *step == purge.step && now < *at + PROGRESS_INTERVAL;
        if !self.last.as_ref().is_some_and(is_recent) && !self.lines.contains(&line) {
            note!("{line}");
            self.lines.push(line);
            self.last = Some((purge.step.clone(), now));
        }
    }
}

fn work(purge: &Purge) -> String {
    format!("rewrote {}, copied {}", plural(purge.rewritten_objects, "object"), byte_size(purge.copied_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_outlasts_changing_details_and_other_causes() {
        let mut causes = Causes::default();
        let mut age =
            |blocker, second| causes.age(blocker, Duration::from_secs(second)).map(|it| it.as_secs());
        assert_eq!(age("the store is failing: Error performing PUT wal/1 in 1.2ms", 1), None);
        assert_eq!(age("node 2 is unreachable (timed out after 3 s)", 10), None);
        assert_eq!(age("node 3 is unreachable (timed out after 3 s)", 20), None);
        assert_eq!(age("the store is failing: Error performing GET data/7 in 803µs", 31), Some(30));
    }

    #[test]
    fn a_cause_is_the_whole_statement_without_keys_and_quoted_errors() {
        for (blocker, cause) in [
            ("node 2 is unreachable (connect: refused); start it", "node 2 is unreachable"),
            ("the store failed to read wal/1/7: timed out (3 s)", "the store failed to read"),
            ("cannot rewrite data/7 at the moment", "cannot rewrite at the moment"),
            ("the WAL of session 2.1 is not recovered yet", "the WAL of session 2.1 is not recovered yet"),
        ] {
            assert_eq!(cause_of(blocker), cause);
        }
    }

    #[test]
    fn a_cause_that_returns_after_progress_is_new() {
        let mut causes = Causes::default();
        for (rewritten_objects, second, age) in
            [(0, 0, None), (0, 20, Some(20)), (5, 40, None), (5, 50, Some(10))]
        {
            causes.forget_after_progress(rewritten_objects);
            let found = causes.age("node 2 is unreachable", Duration::from_secs(second));
            assert_eq!(found, age.map(Duration::from_secs));
        }
    }
}
