//! `headwater create`, `renew`, `close` and `delete`.

use crate::paths;
use anyhow::bail;
use headwater_client::{CloseReason, Closure, CreateOptions, Expiry, Stream};
use headwater_node_env::Env;
use headwater_node_protocol::time;

pub(crate) async fn create(
    stream: &Stream,
    env: &Env,
    name: &str,
    content_type: &str,
    ttl: Option<u64>,
    expires_at: Option<String>,
    close_after: Option<u64>,
) -> anyhow::Result<()> {
    check_name(name)?;
    if let Some(at) = &expires_at
        && time::parse(at).is_some_and(|at_ms| at_ms <= env.now_ms())
    {
        bail!("--expires-at {at} is in the past");
    }
    let expiry = ttl.map(Expiry::Ttl).or(expires_at.map(Expiry::At)).unwrap_or_default();
    let mut options = CreateOptions::default().expiry(expiry);
    if let Some(seconds) = close_after {
        options = options.close_after(seconds);
    }
    let is_new = stream.create_with_options(content_type, options).await?;
    let outcome = if is_new { "created" } else { "already exists:" };
    note!("{outcome} {}", paths::display(&stream.url()));
    Ok(())
}

/// Checks the name of a new stream.
pub(crate) fn check_name(name: &str) -> anyhow::Result<()> {
    if name.split('/').any(|part| matches!(part, "." | "..")) {
        bail!("invalid stream name `{name}`: most HTTP clients remove `.` and `..` segments");
    }
    Ok(())
}

pub(crate) async fn renew(stream: &Stream) -> anyhow::Result<()> {
    stream.renew().await?;
    note!("renewed {}", paths::display(&stream.url()));
    Ok(())
}

pub(crate) async fn close(stream: &Stream, reason: Option<CloseReason>) -> anyhow::Result<()> {
    let closure = stream.close_with(reason.clone()).await?;
    report_closure(reason, closure);
    Ok(())
}

/// Prints how a stream has ended, and warns if that was not for the given `reason`.
pub(crate) fn report_closure(reason: Option<CloseReason>, closure: Closure) {
    note!("next offset {}; {}", closure.next_offset, describe_closure(closure.reason.as_ref()));
    match (reason, closure.reason) {
        (Some(_), None) => {
            note!(
                "warning: the reason was not recorded: the stream was already closed, or the server has no reasons"
            )
        }
        (Some(given), Some(kept)) if given != kept => {
            note!("warning: the reason was not recorded: the stream was already closed")
        }
        _ => {}
    }
}

pub(crate) fn describe_closure(reason: Option<&CloseReason>) -> String {
    match reason {
        Some(reason) => format!("the stream is closed ({reason})"),
        None => "the stream is closed".to_owned(),
    }
}

pub(crate) async fn delete(stream: &Stream) -> anyhow::Result<()> {
    stream.delete().await?;
    note!("deleted {}", paths::display(&stream.url()));
    Ok(())
}
