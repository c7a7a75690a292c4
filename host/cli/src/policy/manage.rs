//! `headwater policy push`, `rollback` and `remove`.

use crate::client::{AdminClient, decode};
use crate::output::format::{sanitize, short_digest};
use crate::output::{self, out, print_json};
use crate::paths;
use headwater_node_admin_api::policies::{
    ActivePolicy, PushQuery, PushedPolicy, RemovedPolicy, RollbackRequest,
};
use http::Method;
use serde_json::Value;

pub(crate) async fn push(
    client: &AdminClient,
    component: Vec<u8>,
    name: &str,
    trusted: bool,
    as_json: bool,
) -> anyhow::Result<()> {
    let body = upload(client, component, name, PushQuery { trusted, temporary: false }, as_json).await?;
    let PushedPolicy { digest, version, .. } = decode(&body)?;
    let message = format!(
        "pushed {name} {version} ({}); activate it with `headwater policy activate {name}`",
        short_digest(&digest)
    );
    print_result(&body, &digest, &message, as_json);
    Ok(())
}

/// Stores a component. Unless `is_quiet`, it names the versions that were removed to make room.
pub(crate) async fn upload(
    client: &AdminClient,
    component: Vec<u8>,
    name: &str,
    query: PushQuery,
    is_quiet: bool,
) -> anyhow::Result<Value> {
    let path = format!("{}?{query}", paths::admin_policy(name));
    let body = client.call(Method::PUT, &path, component.into()).await?;
    let PushedPolicy { removed, .. } = decode(&body)?;
    if !is_quiet {
        for old in &removed {
            note!("removed {}, the oldest unused version of {name}, to make room", short_digest(old));
        }
    }
    Ok(body)
}

pub(crate) async fn rollback(
    client: &AdminClient,
    from: Option<String>,
    replaces: Option<u64>,
    as_json: bool,
) -> anyhow::Result<()> {
    let request = RollbackRequest { digest: from, replaces };
    print_active(&client.submit("/admin/policies/rollback", &request).await?, &[], as_json)
}

pub(crate) async fn remove(client: &AdminClient, policy: &str, as_json: bool) -> anyhow::Result<()> {
    let body = client.delete(&paths::admin_policy(policy)).await?;
    let RemovedPolicy { digest, .. } = decode(&body)?;
    print_result(&body, &digest, &format!("removed {policy}"), as_json);
    Ok(())
}

/// Omits the warnings in `shown`.
pub(crate) fn print_active(body: &Value, shown: &[String], as_json: bool) -> anyhow::Result<()> {
    let ActivePolicy { digest, name, version, activated_index, settings, without_effect, warnings, lifted } =
        decode(body)?;
    let version = version.map(|it| format!(" {it} ({})", short_digest(&digest))).unwrap_or_default();
    let message = without_effect.unwrap_or_else(|| {
        format!("{name}{version} is active on every node from log index {activated_index}")
    });
    // The message has the name. The digest is for scripts, and that of the native rule is only zeros.
    if output::is_terminal() && !as_json {
        out!("{}", sanitize(&message));
    } else {
        print_result(body, &digest, &message, as_json);
    }
    if !as_json {
        lifted.iter().for_each(|lift| note!("warning: lifted a rule: the change {}", sanitize(lift)));
        warnings
            .iter()
            .filter(|it| !shown.contains(it))
            .for_each(|warning| note!("warning: {}", sanitize(warning)));
        super::config::print_summary(&settings);
        if settings.enforced {
            note!(
                "to list refused streams and open streams on forbidden nodes: headwater rebalance --status"
            );
        }
    }
    Ok(())
}

/// Prints either the response as JSON, or the digest on stdout and a message on stderr.
pub(crate) fn print_result(body: &Value, digest: &str, message: &str, as_json: bool) {
    if as_json {
        return print_json(body);
    }
    out!("{}", sanitize(digest));
    note!("{}", sanitize(message));
}
