//! Decides which streams a subscription follows when names have several spellings.
//!
//! A stream is followed only under a path that, appended to the root, resolves to it. Otherwise a worker could
//! neither read nor acknowledge it. At version 14 these rules equal the bytewise ones of [`Interest`].

use crate::canonical::{canonical_name, has_dot_segment, normalize_escapes};
use crate::glob;
use crate::model::{Stream, StreamId, SubscriptionId};
use crate::state::State;
use crate::subscription::model::Interest;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Interest {
    pub(crate) fn name(&self, path: &str) -> String {
        format!("{}{path}", self.root)
    }

    pub(crate) fn canonical(&self) -> Interest {
        let normalize = |path: &Arc<str>| Arc::from(normalize_escapes(path));
        Interest {
            root: canonical_name(&self.root).into(),
            pattern: self.pattern.as_ref().map(normalize),
            paths: self.paths.iter().map(normalize).collect(),
            never: self.never.as_ref().map(normalize),
        }
    }
}

impl State {
    /// Whether the interest of an existing subscription follows the stream with this stored name.
    pub fn follows(&self, interest: &Interest, name: &str) -> bool {
        (self.matches_pattern(interest, name) || self.link_to(interest, name).is_some())
            && !self.is_wake_stream(interest, name)
    }

    /// The link of an existing subscription that addresses this name.
    pub fn link_to<'a>(&self, interest: &'a Interest, name: &str) -> Option<&'a Arc<str>> {
        let exact = interest.path(name).and_then(|path| interest.paths.get(path));
        if exact.is_some() || !self.normalizes_names() || !self.has_links(name) {
            return exact;
        }
        // Comparing paths first avoids building a full name for each link.
        let wanted = canonical_path(interest, name)?;
        let mut equivalent = interest.paths.iter().filter(|path| normalize_escapes(path) == wanted);
        equivalent.find(|path| self.is_same_name(&interest.name(path), name))
    }

    /// The streams that an interest follows by name, each once.
    pub fn linked<'a>(&'a self, interest: &'a Interest) -> impl Iterator<Item = &'a Arc<Stream>> {
        let streams = interest.paths.iter().filter_map(|path| self.stream_at_path(interest, path));
        let mut seen = BTreeSet::new();
        streams.filter(move |stream| !self.is_wake_stream(interest, &stream.name) && seen.insert(stream.id))
    }

    /// The stream at a path below the root. Dot segments are not resolved, because they could leave the root.
    pub fn stream_at_path(&self, interest: &Interest, path: &str) -> Option<&Arc<Stream>> {
        let name = interest.name(path);
        self.stream_by_name(&name).filter(|stream| *stream.name == name || !has_dot_segment(path))
    }

    /// The path under which a worker sees the stream with this stored name.
    pub fn worker_path<'a>(&self, interest: &'a Interest, name: &'a str) -> Option<Cow<'a, str>> {
        match self.link_to(interest, name) {
            Some(link) => Some(Cow::Borrowed(link)),
            None => self.relative_path(interest, name),
        }
    }

    fn relative_path<'n>(&self, interest: &Interest, name: &'n str) -> Option<Cow<'n, str>> {
        interest.path(name).map(Cow::Borrowed).or_else(|| {
            let path = canonical_path(interest, name)?;
            self.is_same_name(&interest.name(&path), name).then_some(path.into())
        })
    }

    pub(crate) fn matches_pattern(&self, interest: &Interest, name: &str) -> bool {
        let Some(pattern) = &interest.pattern else { return false };
        interest.path(name).is_some_and(|path| glob::matches(pattern, path))
            || (self.normalizes_names()
                && canonical_path(interest, name)
                    .is_some_and(|path| glob::matches(&normalize_escapes(pattern), &path))
                && self.relative_path(interest, name).is_some())
    }

    pub(crate) fn is_wake_stream(&self, interest: &Interest, name: &str) -> bool {
        interest.never.as_ref().is_some_and(|path| self.is_same_name(&interest.name(path), name))
    }

    /// Updates a subscription after names began to resolve differently than `before`. As with a new link, a
    /// newly followed stream starts at its end.
    pub(crate) fn update_followed<'a>(
        &mut self,
        before: &State,
        id: SubscriptionId,
        candidates: impl IntoIterator<Item = &'a Arc<Stream>>,
    ) {
        let Some(interest) = before.subscription(id).map(|it| &it.interest) else { return };
        let changes: Vec<_> = candidates
            .into_iter()
            .map(|stream| (stream, self.follows(interest, &stream.name)))
            .filter(|(stream, follows)| !stream.deleted && *follows != before.follows(interest, &stream.name))
            .collect();
        let touched: Vec<StreamId> = changes.iter().map(|(stream, _)| stream.id).collect();
        self.change_subscription(id, &touched, |subscription| {
            for (stream, follows) in changes {
                match follows {
                    true => subscription.cursors.set(stream.id, stream.end),
                    false => subscription.cursors.remove(stream.id),
                }
            }
        });
    }
}

fn canonical_path(interest: &Interest, name: &str) -> Option<String> {
    canonical_name(name).strip_prefix(&*canonical_name(&interest.root)).map(str::to_owned)
}
