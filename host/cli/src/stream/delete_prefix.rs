//! `headwater delete --prefix`.
//!
//! It lists and deletes through one listener, so it cannot count the streams of one cluster and delete those of
//! another. Only the streams and subscriptions that were counted are deleted, and none if a stream is on hold.

use super::args::UrlArgs;
use super::connect::connect;
use super::leftovers::{self, LeftoverArgs};
use crate::confirm::confirm;
use crate::output::format::{plural, sanitize};
use crate::paths;
use anyhow::{Context, Result, bail};
use futures_util::stream::{self, StreamExt};
use headwater_client::{Client, ErrorKind};
use headwater_node_env::Env;
use headwater_node_metadata::{canonical_name, has_dot_segment};
use headwater_node_server::config::ConfigError;
use std::time::Duration;

/// Enough for deletes to share log entries.
const CONCURRENCY: usize = 64;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const EXAMPLES: usize = 5;

pub(crate) async fn run(
    env: &Env,
    prefix: &str,
    is_confirmed: bool,
    node: &UrlArgs,
    admin: LeftoverArgs,
) -> Result<()> {
    let (url, prefix) = node.locate(env, prefix)?;
    let prefix = parse(prefix, is_confirmed).map_err(ConfigError)?;
    let client = connect(env, url, &node.credentials)?;
    let listed = list(&client, &prefix).await.context("cannot list the streams to delete")?;
    let names = match listed {
        Listed::Names(names) => names,
        Listed::Held(hold) => bail!(
            "cannot delete {prefix}: {hold} is on hold, so nothing was deleted. Delete the other prefixes one by \
             one, or have an admin release the hold",
            hold = sanitize(&hold)
        ),
    };
    let subscriptions =
        client.subscription_paths(&prefix).await.context("cannot list the subscriptions to delete")?;

    if names.is_empty() {
        note!("no streams below {prefix} at {url}");
    } else {
        announce(&names, "stream", &format!("below {prefix} at {url}, with all data"));
    }
    if !subscriptions.is_empty() {
        announce(&subscriptions, "subscription", &format!("of {prefix}"));
    }
    let has_work = !names.is_empty() || !subscriptions.is_empty();
    if has_work && !is_confirmed {
        confirm(env, "delete").await?;
    }

    // Subscriptions go first, so that the prefix never looks free while one would follow its next user.
    if !subscriptions.is_empty() {
        let deleted = delete(env, &client, subscriptions, "subscription").await;
        deleted.context("cannot delete the subscriptions, so no stream was deleted")?;
    }
    if !names.is_empty() {
        delete(env, &client, names, "stream").await?;
        note!("Deleted data stays in the stores for a while. To erase it now, run `headwater purge --wait`.");
    }
    leftovers::report(env, &prefix, url, &node.credentials.ca, admin).await;
    Ok(())
}

fn announce(names: &[String], noun: &str, place: &str) {
    note!("Deleting {} {place}:", plural(names.len() as u64, noun));
    names.iter().take(EXAMPLES).for_each(|name| note!("  {}", paths::display(name)));
    if names.len() > EXAMPLES {
        note!("  and {} more", names.len() - EXAMPLES);
    }
}

/// Returns the canonical prefix.
fn parse(text: &str, is_confirmed: bool) -> Result<String, String> {
    let invalid = |cause: &str| Err(format!("cannot delete --prefix `{}`: {cause}", sanitize(text)));
    if text.contains('*') {
        return invalid("wildcards are not supported; `/a/` covers everything below it");
    }
    if !text.ends_with('/') {
        return invalid("it must end with `/`, so that `/a` cannot match `/ab`");
    }
    let path = paths::stream(text);
    if has_dot_segment(&path) {
        return invalid("it must not contain `.` or `..` segments");
    }
    // This is what `"$UNSET/"` expands to.
    if path == "/" && is_confirmed {
        return invalid("this deletes every stream, so it must be confirmed on a terminal, without --yes");
    }
    Ok(canonical_name(&path).into_owned())
}

/// What is below a prefix.
enum Listed {
    Names(Vec<String>),
    /// The prefix of the first hold that covers a stream.
    Held(String),
}

async fn list(client: &Client, prefix: &str) -> Result<Listed> {
    let mut names = Vec::new();
    let mut after = None::<String>;
    loop {
        let page = client.list(prefix, after.as_deref()).await?;
        // A name from cluster version 14 may begin with the prefix and lead out of it.
        for stream in page.streams.into_iter().filter(|row| canonical_name(&row.name).starts_with(prefix)) {
            if let Some(hold) = stream.details.get("hold").and_then(|hold| hold.as_str()) {
                return Ok(Listed::Held(hold.to_owned()));
            }
            names.push(stream.name);
        }
        after = page.next;
        if after.is_none() {
            return Ok(Listed::Names(names));
        }
    }
}

/// Sends a `DELETE` to each path.
async fn delete(env: &Env, client: &Client, names: Vec<String>, noun: &str) -> Result<()> {
    let total = plural(names.len() as u64, noun);
    let deletes = stream::iter(names).map(|name| async move { client.stream_at(name).delete().await });
    let mut results = deletes.buffer_unordered(CONCURRENCY);
    let mut deleted = 0;
    let mut reported = env.clock.monotonic();
    while let Some(result) = results.next().await {
        // A stream may have expired, or another command may have deleted it.
        if let Some(error) =
            result.err().filter(|it| !matches!(it.kind(), ErrorKind::NotFound | ErrorKind::Gone))
        {
            note!(
                "stopped after deleting at least {deleted} of {total}; repeat the command to delete the rest"
            );
            return Err(error.into());
        }
        deleted += 1;
        if env.clock.monotonic() >= reported + PROGRESS_INTERVAL {
            note!("deleted {deleted} of {total}");
            reported = env.clock.monotonic();
        }
    }
    note!("deleted {total}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_that_could_match_too_much_is_refused() {
        for text in ["", "/a", "/a/*", "/a/*/", "/a/../", "/a/%2e%2E/", "./", "/"] {
            assert!(parse(text, true).is_err(), "{text}");
        }
        for (text, prefix) in [("/", "/"), ("a/", "/a/"), ("/%61/ü/", "/a/%C3%BC/"), ("/a//", "/a//")] {
            assert_eq!(parse(text, false).as_deref(), Ok(prefix));
        }
    }
}
