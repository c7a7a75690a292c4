//! `--wait`: polls a transfer or drain and reports its progress on stderr.

use crate::client::{AdminClient, decode};
use crate::output::format::sanitize;
use crate::paths;
use anyhow::{Context, bail, ensure};
use headwater_node_admin_api::nodes::{Drain, Node};
use headwater_node_admin_api::streams::{PendingTransfer, Stream};
use headwater_node_env::Env;
use serde_json::Value;
use std::time::Duration;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a transfer may stay blocked, in case the cause is transient. WAL recovery has no limit.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for a transfer and returns the stream. Fails if it stays blocked or ends on another node.
pub(crate) async fn for_transfer(
    client: &AdminClient,
    env: &Env,
    name: &str,
    to: u64,
) -> anyhow::Result<Value> {
    let mut last_reason = None;
    let mut since = env.clock.monotonic();
    loop {
        let body = client.poll(&paths::admin_stream(name)).await?;
        let stream: Stream = decode(&body)?;
        let Some(transfer) = stream.transfer else {
            ensure!(
                stream.owner == Some(to),
                "transfer to node {to} did not complete: {}",
                super::summary::location(&stream)
            );
            return Ok(body);
        };
        let name = paths::display(&stream.name);
        let reason = delay_reason(&name, transfer, stream.waits_for.as_deref());
        if reason != last_reason {
            reason.iter().for_each(|reason| note!("{reason}"));
            (last_reason, since) = (reason, env.clock.monotonic());
        }
        if let Some(reason) = &last_reason
            && stream.waits_for.is_none()
            && env.clock.monotonic().saturating_sub(since) >= BLOCKED_TIMEOUT
        {
            bail!("{reason}. The node keeps retrying; cancel with `headwater transfer {name} --cancel`");
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

fn delay_reason(name: &str, transfer: PendingTransfer, recovering_session: Option<&str>) -> Option<String> {
    if let Some(session) = recovering_session {
        return Some(format!("{name} is waiting for WAL recovery of session {session}"));
    }
    let cause = transfer.held.flatten()?;
    Some(format!("node {} cannot release {name} yet: {cause}", transfer.source))
}

/// Waits until a node has no streams and returns it. Fails if the drain is blocked and makes no progress.
pub(crate) async fn for_drain(client: &AdminClient, env: &Env, id: u64) -> anyhow::Result<Value> {
    let mut last = None;
    let mut since = env.clock.monotonic();
    loop {
        let body = client.poll(&paths::admin_node(id)).await?;
        let drain =
            decode::<Node>(&body)?.drain.with_context(|| format!("node {id} is no longer draining"))?;
        if last.as_ref() != Some(&drain) {
            since = env.clock.monotonic();
            note!("node {id}: {}", summary(&drain));
        }
        if drain.done {
            return Ok(body);
        }
        if is_blocked(&drain) && env.clock.monotonic().saturating_sub(since) >= BLOCKED_TIMEOUT {
            bail!(
                "drain of node {id} is blocked: {}. The node keeps draining and serves its remaining \
                 streams; cancel with `headwater undrain {id}`",
                summary(&drain)
            );
        }
        last = Some(drain);
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

/// Whether any stream is blocked by something other than WAL recovery.
fn is_blocked(drain: &Drain) -> bool {
    drain.cannot_move.iter().map(|blocked| blocked.streams).sum::<u64>() > drain.recovering
}

pub(crate) fn summary(drain: &Drain) -> String {
    let blocked: String = drain
        .cannot_move
        .iter()
        .map(|blocked| format!("; {} cannot move: {}", blocked.streams, sanitize(&blocked.reason)))
        .collect();
    format!("{} moved, {} left, {} in progress{blocked}", drain.moved, drain.left, drain.moving)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockServer;
    use headwater_node_admin_api::nodes::BlockedStreams;
    use serde_json::json;

    #[test]
    fn delayed_transfer_reports_its_reason() {
        let reason = |session, cause: Option<&str>| {
            let transfer = PendingTransfer { source: 2, target: 3, held: Some(cause.map(str::to_owned)) };
            delay_reason("/a", transfer, session)
        };
        assert_eq!(reason(None, None), None);
        assert_eq!(
            reason(None, Some("store timed out")).unwrap(),
            "node 2 cannot release /a yet: store timed out"
        );
        assert_eq!(reason(Some("2@17"), None).unwrap(), "/a is waiting for WAL recovery of session 2@17");
    }

    #[test]
    fn wal_recovery_does_not_count_as_blocked() {
        let blocked = |recovering: u64, counts: &[u64]| {
            let cannot_move =
                counts.iter().map(|&streams| BlockedStreams { reason: String::new(), streams }).collect();
            is_blocked(&Drain { done: false, left: 6, moved: 0, moving: 0, recovering, cannot_move })
        };
        assert!(!blocked(0, &[]));
        assert!(!blocked(5, &[5]));
        assert!(blocked(0, &[1]));
        assert!(blocked(5, &[1, 5]));
    }

    #[tokio::test(start_paused = true)]
    async fn result_keeps_fields_from_a_newer_server() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        let env = server.client_env();
        let node = json!({
            "id": 1, "epoch": 9, "state": "new-state", "slots": 1, "assigned": 0, "placed": 0, "opened": 0,
            "draining": true, "labels": {}, "new_field": 1,
            "drain": { "done": true, "left": 0, "moved": 2, "moving": 0, "recovering": 0, "cannot_move": [] },
        });
        let (result, _) = tokio::join!(for_drain(&client, &env, 1), server.respond_json(&node));
        assert_eq!(result.unwrap(), node);
    }
}
