//! Decides which streams are copied, and what their copies are called.

use super::CopyArgs;
use super::job::{Job, Spelling};
use super::side::Side;
use crate::output::format::sanitize;
use crate::paths;
use anyhow::{Context, Result, ensure};
use headwater_client::{Client, ErrorKind};
use headwater_node_env::Env;
use headwater_node_metadata::{canonical_name, has_dot_segment};
use headwater_node_server::config::ConfigError;
use headwater_node_server::input::{MAX_LIST_BYTES, read_text_up_to};
use std::collections::{BTreeMap, BTreeSet};

/// A listing escapes these characters, but a URL parser such as that of `fetch` may leave them as they are.
const OPTIONAL_ESCAPES: [(&str, &str); 4] = [("%5B", "["), ("%5D", "]"), ("%5E", "^"), ("%7C", "|")];

/// Names are relative to `from` and `to`, so that of a single stream is empty.
pub(crate) struct Selection {
    from: String,
    to: String,
    /// The names that have no job yet. `None` if the source lists them.
    given: Option<BTreeSet<String>>,
    /// The latest listing.
    listed: BTreeSet<String>,
    has_listed_any: bool,
}

impl Selection {
    pub(crate) fn new(args: &CopyArgs, env: &Env) -> Result<Selection> {
        check(args).map_err(|cause| ConfigError(format!("cannot copy: {cause}")))?;
        let mut from = args.from.path.clone();
        let given = if let Some(file) = &args.names {
            let names = parse_names(&read_text_up_to(env, file, MAX_LIST_BYTES)?, &from);
            Some(names.with_context(|| format!("cannot use {}", file.display()))?)
        } else if args.from.is_prefix() {
            from = canonical_name(&args.from.path).into_owned();
            None
        } else {
            Some(BTreeSet::from([String::new()]))
        };
        Ok(Selection {
            from,
            to: args.to.path.clone(),
            given,
            listed: BTreeSet::new(),
            has_listed_any: false,
        })
    }

    /// Whether a later call of [`Selection::take_new`] may find more streams.
    pub(crate) fn can_grow(&self) -> bool {
        self.given.is_none()
    }

    /// Returns a job for each stream that has appeared. The last call fails if there never was one, because a
    /// mistyped prefix must not pass for a complete copy.
    pub(crate) async fn take_new(
        &mut self,
        source: &Client,
        is_last: bool,
    ) -> Result<impl Iterator<Item = Job>> {
        let names = match self.given.as_mut().map(std::mem::take) {
            Some(names) => names,
            None => self.list_new(source, is_last).await?,
        };
        let mut canonical = BTreeMap::new();
        Ok(names.into_iter().map(move |name| {
            let source_path = self.from.clone() + &name;
            let spelling = if self.can_grow() {
                self.listed_spelling(&name)
            } else {
                let other = canonical.insert(canonical_name(&name).into_owned(), source_path.clone());
                other.map_or(Spelling::Unique, |other_path| Spelling::Shared { other_path })
            };
            Job::new(source_path, self.to.clone() + &name, spelling)
        }))
    }

    /// Whether the latest listing has this stream. `None` if the names are given.
    pub(crate) fn is_listed(&self, source_path: &str) -> Option<bool> {
        self.can_grow().then(|| self.listed.contains(&source_path[self.from.len()..]))
    }

    fn listed_spelling(&self, name: &str) -> Spelling {
        let unescaped =
            OPTIONAL_ESCAPES.iter().fold(name.to_owned(), |name, (escape, raw)| name.replace(escape, raw));
        // Cluster version 14 stores each spelling as a stream of its own.
        if unescaped == name || self.listed.contains(&unescaped) {
            return Spelling::Unique;
        }
        Spelling::Ambiguous { unescaped_path: self.to.clone() + &unescaped }
    }

    async fn list_new(&mut self, source: &Client, is_last: bool) -> Result<BTreeSet<String>> {
        let mut listing = BTreeSet::new();
        let mut after = None::<String>;
        loop {
            let page = source.list(&self.from, after.as_deref()).await.map_err(explain_listing)?;
            let listed = page.streams.iter().filter_map(|stream| stream.name.strip_prefix(&self.from));
            listing.extend(listed.map(str::to_owned));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        let names = &listing - &self.listed;
        self.has_listed_any |= !names.is_empty();
        ensure!(self.has_listed_any || !is_last, "the source has no streams below {}", self.from);
        // Two URLs can reach one cluster. Copying the copies would never end.
        let nested = self.to.strip_prefix(&self.from).filter(|rest| !rest.is_empty());
        let is_copy = |name: &String| {
            nested.and_then(|rest| name.strip_prefix(rest)).is_some_and(|it| self.listed.contains(it))
        };
        ensure!(
            !names.iter().any(is_copy),
            "the copies appear at the source, so TO lies within FROM; choose a TO outside it"
        );
        self.listed = listing;
        Ok(names)
    }
}

fn check(CopyArgs { from, to, names, .. }: &CopyArgs) -> Result<(), &'static str> {
    if from.is_prefix() != to.is_prefix() {
        Err("FROM and TO must both name a stream, or both end with `/` to name a prefix")
    } else if names.is_some() && !from.is_prefix() {
        Err("with --names, FROM and TO are prefixes and must end with `/`")
    } else if from.contains(to) && to.contains(from) {
        Err("FROM and TO are the same")
    } else if names.is_none() && (from.contains(to) || to.contains(from)) {
        Err("one of FROM and TO lies within the other; choose separate prefixes, or pass --names FILE")
    } else {
        Ok(())
    }
}

fn explain_listing(error: headwater_client::Error) -> anyhow::Error {
    let is_refused = matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::Rejected | ErrorKind::Forbidden | ErrorKind::InvalidResponse
    );
    let remedy = if is_refused { " (if the server cannot list, pass --names FILE)" } else { "" };
    Side::Source.failure(error).context(format!("cannot list the streams{remedy}"))
}

/// Reads one name per line, and returns them relative to `prefix`.
fn parse_names(text: &str, prefix: &str) -> Result<BTreeSet<String>> {
    let text = text.replace("\r\n", "\n");
    let mut names = BTreeSet::new();
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        // Joining files leaves byte order marks between them.
        let line = line.trim_start_matches('\u{feff}').trim();
        if !line.is_empty() {
            let context = || format!("line {number}: `{}`", sanitize(line));
            names.insert(parse_name(line, prefix).with_context(context)?);
        }
    }
    ensure!(!names.is_empty(), "it names no streams");
    Ok(names)
}

fn parse_name(line: &str, prefix: &str) -> Result<String> {
    ensure!(!line.starts_with("http://") && !line.starts_with("https://"), "expected a name, not a URL");
    ensure!(!line.contains(char::is_control), "expected one name, without tabs or control characters");
    let path = paths::stream(line);
    ensure!(!has_dot_segment(&path), "it must not contain `.` or `..` segments");
    let name = path.strip_prefix(if line.starts_with('/') { prefix } else { "/" });
    let outside = || format!("it is not below {prefix}; a name relative to FROM has no leading `/`");
    name.map(str::to_owned).with_context(outside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_relative_or_whole_paths() {
        let names = parse_names("a\r\n\r\n /v1/b c \r\u{feff}ü/%2F\n/v1/a", "/v1/").unwrap();
        assert_eq!(Vec::from_iter(names), ["%C3%BC/%2F", "a", "b%20c"]);
    }

    #[test]
    fn a_bad_name_is_reported_with_its_line() {
        for line in ["/other/a", "../a", "a/%2e%2E/b", "http://host/v1/a", "a\tb"] {
            let error = format!("{:#}", parse_names(&format!("a\r\n{line}"), "/v1/").unwrap_err());
            assert!(error.starts_with("line 2: "), "{error}");
        }
        assert!(parse_names(" \n", "/").is_err());
    }
}
