//! `headwater policy log`: what happened to the policies of a cluster, when, and which node was asked for it. The same
//! as JSON is `audit` in `GET /admin/policies`.

use super::super::client::AdminClient;
use super::super::table::{field, json, table};
use super::plural;
use headwater_metadata::Digest;
use headwater_node_protocol::time;
use serde_json::Value;

/// Shows the trail, the oldest change first.
pub async fn run(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let trail = client.get("/admin/policies").await?["audit"].take();
    if as_json {
        json(&trail);
        return Ok(());
    }
    let rows: Vec<Vec<String>> = trail.as_array().into_iter().flatten().map(row).collect();
    table(&["TIME", "NODE", "DIGEST", "POLICY", "WHAT"], &rows);
    Ok(())
}

fn row(change: &Value) -> Vec<String> {
    let at = time::format(change["at_ms"].as_u64().unwrap_or_default());
    let [by, digest, name] = ["by", "digest", "name"].map(|key| field(change, key));
    // The process that was asked: its node, and since when it runs.
    let node = by.split('@').next().unwrap_or_default().to_owned();
    let (digest, name) = match digest.get(..12) {
        _ if digest == Digest::BUILTIN.to_string() => ("-".to_owned(), "native".to_owned()),
        short => (short.unwrap_or(&digest).to_owned(), name),
    };
    vec![at, node, digest, name, what(change)]
}

fn what(change: &Value) -> String {
    let faults = change["faults"].as_u64().map(|faults| plural(faults, "fault"));
    match (field(change, "change").as_str(), faults) {
        ("put", _) => "pushed".to_owned(),
        ("refused", _) => format!("refused: {}", field(change, "why")),
        ("reset", _) => "decides, since all placements were reset".to_owned(),
        ("limited", Some(faults)) => format!("to be rolled back after {faults} within a minute"),
        ("limited", None) => "not to be rolled back by itself".to_owned(),
        ("rolled-back", Some(faults)) => format!("left after {faults}: the one before it decides"),
        ("rolled-back", None) => "left by a rollback: the one before it decides".to_owned(),
        ("shadow-begun", _) => "tried as a shadow".to_owned(),
        ("shadow-ended", _) => "tried no longer".to_owned(),
        (other, _) => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_change_reads_well() {
        let shown = |change: &str, faults: Option<u64>, digest: &str, name: &str| {
            let at_ms = 951_827_445_123_u64;
            let change = json!({
                "index": 7, "at_ms": at_ms, "by": "2@1797976673736", "change": change, "faults": faults,
                "digest": digest, "name": name, "why": null,
            });
            row(&change).join(" ")
        };
        let digest = "0123456789abcdef".repeat(4);
        let begins = "2000-02-29T12:30:45.123Z 2 0123456789ab spread";
        assert_eq!(shown("activated", None, &digest, "spread"), format!("{begins} activated"));
        assert_eq!(
            shown("rolled-back", Some(5), &digest, "spread"),
            format!("{begins} left after 5 faults: the one before it decides")
        );
        assert_eq!(
            shown("activated", None, &Digest::BUILTIN.to_string(), ""),
            "2000-02-29T12:30:45.123Z 2 - native activated"
        );
    }
}
