//! `headwater policy log`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural, sanitize, short_digest};
use crate::output::{print_json, print_table};
use headwater_node_admin_api::policies::{AuditAction, AuditEntry, FailureMode, PolicyList};
use headwater_node_admin_api::tokens::Author;
use headwater_node_metadata::Digest;
use headwater_node_protocol::time;

const UNKNOWN: &str = "unknown";

/// Prints the audit log, oldest entry first, and then recent failures.
pub(crate) async fn run(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/policies").await?;
    if as_json {
        print_json(&body["audit"]);
        return Ok(());
    }

    let PolicyList { audit, .. } = decode(&body)?;
    let rows: Vec<_> = audit.iter().map(row).collect();
    print_table(&["TIME", "INDEX", "NODE", "DIGEST", "POLICY", "CONFIG", "WHAT"], &rows);
    if audit.iter().any(|entry| config(entry) == UNKNOWN) {
        note!("there is no record of some configurations: the log has them from cluster version 21 on");
    }
    super::failures::append(client).await;
    Ok(())
}

fn row(entry: &AuditEntry) -> Vec<String> {
    // `by` is a session: NODE@EPOCH.
    let node = sanitize(entry.by.split('@').next().unwrap_or_default());
    let (digest, name) = if entry.digest == Digest::BUILTIN.to_string() {
        ("-".to_owned(), "native".to_owned())
    } else {
        (short_digest(&entry.digest), sanitize(&entry.name))
    };
    let what = match &entry.token {
        Some(Author { id, name: Some(name) }) => {
            format!("{} (by token {} {name:?})", describe(entry), cell(id))
        }
        Some(Author { id, name: None }) => format!("{} (by token {})", describe(entry), cell(id)),
        None => describe(entry),
    };
    vec![time::format(entry.at_ms), cell(entry.index), node, digest, name, config(entry), what]
}

/// The digest of the configuration, as `deploy` prints it.
fn config(entry: &AuditEntry) -> String {
    let is_expected = entry.digest != Digest::BUILTIN.to_string()
        && matches!(
            entry.change,
            AuditAction::Activated | AuditAction::RolledBack | AuditAction::ShadowStarted
        );
    match entry.config_digest.as_deref() {
        None if is_expected => UNKNOWN.to_owned(),
        None | Some("") => "-".to_owned(),
        Some(digest) => short_digest(digest),
    }
}

fn describe(entry: &AuditEntry) -> String {
    match (&entry.change, entry.faults.map(|faults| plural(faults, "fault"))) {
        (AuditAction::Pushed, _) => "pushed".to_owned(),
        (AuditAction::Rejected, _) => format!("refused: {}", cell(&entry.why)),
        (AuditAction::Activated, _) if entry.on_failure == Some(FailureMode::Refuse) => {
            "activated with --on-failure refuse".to_owned()
        }
        (AuditAction::Reset, _) => "active after a placement reset".to_owned(),
        (AuditAction::Limited, Some(faults)) => format!("automatic rollback set to {faults} within a minute"),
        (AuditAction::Limited, None) => "automatic rollback disabled".to_owned(),
        (AuditAction::RolledBack, Some(faults)) => format!("rolled back after {faults}"),
        (AuditAction::RolledBack, None) if entry.why.is_some() => {
            format!("rolled back: {}", cell(&entry.why))
        }
        (AuditAction::RolledBack, None) => "rolled back".to_owned(),
        (AuditAction::ShadowStarted, _) => "shadow started".to_owned(),
        (AuditAction::ShadowStopped, _) => "shadow stopped".to_owned(),
        (other, _) => cell(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn formats_audit_entries() {
        let line = |change: &str, faults: Option<u64>, digest: &str, name: &str| {
            let at_ms = 951_827_445_123_u64;
            let change = json!({
                "index": 7, "at_ms": at_ms, "by": "2@1797976673736", "change": change, "faults": faults,
                "digest": digest, "name": name, "why": null,
            });
            row(&decode(&change).unwrap()).join(" ")
        };
        let digest = "0123456789abcdef".repeat(4);
        let prefix = "2000-02-29T12:30:45.123Z 7 2 0123456789ab spread unknown";
        assert_eq!(line("activated", None, &digest, "spread"), format!("{prefix} activated"));
        assert_eq!(
            line("rolled-back", Some(5), &digest, "spread"),
            format!("{prefix} rolled back after 5 faults")
        );
        assert_eq!(
            line("activated", None, &Digest::BUILTIN.to_string(), ""),
            "2000-02-29T12:30:45.123Z 7 2 - native - activated"
        );
    }
}
