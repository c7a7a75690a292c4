//! Makes the changes of quotas, defaults, erasure and rebalancing, many at a time.

use super::model::{Item, Settings};
use super::plan::{Change, Fields};
use crate::client::AdminClient;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use headwater_node_admin_api::defaults::PrefixQuery;
use headwater_node_admin_api::tenants::QuotaQuery;
use headwater_node_env::Env;
use headwater_node_metadata::MAX_DEFAULTS;
use headwater_node_metadata::tenant::MAX_QUOTAS;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Each request waits for a write to the store, which those in flight share. A node accepts 512 connections.
const CONCURRENCY: usize = 128;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Fails if the changes would stop halfway, at the limit on the number of prefixes.
pub(super) fn check_room(current: &Settings, changes: &[Change]) -> Result<()> {
    for (section, limit) in [("defaults", MAX_DEFAULTS), ("quotas", MAX_QUOTAS)] {
        let items = current.keys().chain(changes.iter().map(|change| &change.item));
        let prefixes = items.filter(|item| item.section() == section).filter_map(Item::prefix);
        let peak = BTreeSet::from_iter(prefixes).len();
        ensure!(
            peak <= limit,
            "{peak} prefixes would have {section} at once, but the limit is {limit}. New ones are set before old ones \
             are removed, so that no stream escapes both: add at least {} fewer in one run, or remove some first",
            peak - limit
        );
    }
    Ok(())
}

pub(super) async fn run(client: &AdminClient, env: &Env, mut changes: Vec<&Change>) -> Result<()> {
    changes.sort_by_key(|change| wave(change));

    let mut done = 0;
    let mut reported = env.clock.monotonic();
    for changes_of_wave in changes.chunk_by(|a, b| wave(a) == wave(b)) {
        let requests = stream::iter(changes_of_wave).map(async |change| {
            send(client, change).await.with_context(|| format!("cannot change {}", change.item))
        });

        let mut results = requests.buffer_unordered(CONCURRENCY);
        while let Some(result) = results.next().await {
            result?;
            done += 1;
            if env.clock.monotonic() >= reported + PROGRESS_INTERVAL {
                note!("applying: {done} of {} changes", changes.len());
                reported = env.clock.monotonic();
            }
        }
    }
    Ok(())
}

/// A longer prefix overrides a shorter one, so it is set first and removed last. Otherwise a stream that is created
/// in between could get a TTL that neither the old nor the new settings give it.
fn wave(change: &Change) -> (bool, isize) {
    let prefix = change.item.prefix().unwrap_or_default();
    let depth = 2 * prefix.matches('/').count() as isize + isize::from(!prefix.ends_with('/'));
    if change.to.is_some() { (false, -depth) } else { (true, depth) }
}

async fn send(client: &AdminClient, change: &Change) -> Result<()> {
    let (path, query) = match change.item.clone() {
        Item::Quota { prefix, each } => ("/admin/quotas", QuotaQuery::new(prefix, each).to_string()),
        Item::Defaults(prefix) => ("/admin/defaults", PrefixQuery { prefix }.to_string()),
        Item::Erasure => ("/admin/erasure", String::new()),
        Item::Rebalance => ("/admin/rebalance/auto", String::new()),
        Item::Node(_) | Item::Policy => unreachable!("these changes are part of the placement"),
    };
    if let Some(fields) = &change.to {
        return client.post(path, &body(change, fields)).await.map(drop);
    }

    // A node that repeats its proposal to a new leader may find the item removed already.
    let response = client.request(Method::DELETE, &format!("{path}?{query}"), Bytes::new()).await?;
    let is_absent = response.status == StatusCode::NOT_FOUND && response.body["detail"].is_string();
    if is_absent { Ok(()) } else { response.into_result().map(drop) }
}

fn body(change: &Change, fields: &Fields) -> Value {
    let item = &change.item;
    let mut body = Value::from_iter(fields.iter().map(|(key, value)| match key.as_str() {
        "auto" => ("enabled".to_owned(), json!(value.as_text() == Some("on"))),
        _ => (key.replace('-', "_"), json!(value)),
    }));

    if let Some(prefix) = item.prefix() {
        body["prefix"] = json!(prefix);
    }
    if let Item::Quota { each, .. } = item {
        body["each"] = json!(each);
        // The server keeps a rate that is omitted.
        for rate in ["request-rate", "byte-rate"] {
            if !fields.contains_key(rate) && replaces(change, rate) {
                body[rate.replace('-', "_")] = Value::Null;
            }
        }
    }
    body
}

/// Whether the item had this setting before the change, of its own or from its parent.
fn replaces(change: &Change, key: &str) -> bool {
    let was_own = change.from.as_ref().is_some_and(|from| from.contains_key(key));
    was_own || change.lifts.iter().any(|lift| lift.starts_with(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_prefix_is_set_first_and_removed_last() {
        let wave = |prefix: &str, to| {
            wave(&Change { item: Item::Defaults(prefix.to_owned()), from: None, to, lifts: Vec::new() })
        };
        let prefixes = ["/", "/a", "/a/", "/a/b", "/a/b/"];
        let sets = prefixes.iter().rev().map(|prefix| wave(prefix, Some(Fields::new())));
        let removals = prefixes.iter().map(|prefix| wave(prefix, None));
        assert!(sets.chain(removals).is_sorted_by(|a, b| a < b));
    }
}
