//! The stream names of a request class.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The first is the empty one before the leading slash, and the last has the rest of a deeper name.
pub(super) const MAX_SEGMENTS: usize = 9;
/// Fewer letters at the start of a segment are probably part of a generated id.
const MIN_STEM: usize = 3;

/// One name, or the names that match a pattern such as `/chats/*/reply-*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Names {
    /// The name, or the pattern without its stars.
    text: Box<str>,
    /// A bit for each segment that ends with a star.
    stars: u16,
    /// The length of all names, if they have one. It tells generated names from others in the same place.
    length: Option<usize>,
}

/// A segment of a name or a pattern.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Segment<'a> {
    text: &'a str,
    has_star: bool,
}

impl Names {
    pub(super) fn single(name: &str) -> Names {
        Names { text: name.into(), stars: 0, length: Some(name.len()) }
    }

    /// The name, or the pattern without its stars.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn is_single(&self) -> bool {
        self.stars == 0
    }

    pub(super) fn length(&self) -> Option<usize> {
        self.length
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = Segment<'_>> {
        let segments = self.text.splitn(MAX_SEGMENTS, '/').enumerate();
        segments.map(|(index, text)| Segment { text, has_star: self.stars & (1 << index) != 0 })
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.length.is_none_or(|length| length == name.len()) && self.has_pattern_of(name)
    }

    /// Whether a name matches, whatever its length.
    pub(crate) fn has_pattern_of(&self, name: &str) -> bool {
        let mut parts = name.splitn(MAX_SEGMENTS, '/');
        let is_prefix = self.segments().all(|segment| parts.next().is_some_and(|part| segment.matches(part)));
        is_prefix && parts.next().is_none()
    }

    /// The segment of a name that the first star stands for, such as its tenant.
    pub fn first_variable<'n>(&self, name: &'n str) -> Option<&'n str> {
        name.splitn(MAX_SEGMENTS, '/').nth(self.stars.trailing_zeros() as usize)
    }

    /// The narrowest pattern for the names of both, which must have as many segments.
    pub(super) fn join(&self, other: &Names) -> Names {
        let mut parts = Vec::new();
        let mut stars = 0;
        for (index, (mine, theirs)) in self.segments().zip(other.segments()).enumerate() {
            let joined = mine.join(theirs);
            parts.push(joined.text);
            stars |= u16::from(joined.has_star) << index;
        }

        let length = self.length.filter(|_| self.length == other.length);
        Names { text: parts.join("/").into(), stars, length }
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, segment) in self.segments().enumerate() {
            let slash = if index > 0 { "/" } else { "" };
            let star = if segment.has_star { "*" } else { "" };
            write!(f, "{slash}{}{star}", segment.text)?;
        }
        Ok(())
    }
}

impl<'a> Segment<'a> {
    /// The word that it starts with, such as `job-` of `job-17`. It may be empty.
    pub(super) fn stem(self) -> &'a str {
        let letters = self.text.bytes().take_while(u8::is_ascii_alphabetic).count();
        if letters > 0 && self.text[letters..].starts_with(['-', '_', '.', ':']) {
            &self.text[..=letters]
        } else if letters >= MIN_STEM {
            &self.text[..letters]
        } else {
            ""
        }
    }

    fn matches(self, part: &str) -> bool {
        if self.has_star { part.starts_with(self.text) } else { part == self.text }
    }

    fn join(self, other: Segment<'a>) -> Segment<'a> {
        if self == other {
            self
        } else if self.stem() == other.stem() {
            Segment { text: self.stem(), has_star: true }
        } else {
            Segment { text: "", has_star: true }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_join_into_the_narrowest_pattern() {
        for (names, expected, outside) in [
            (&["/a", "/a"][..], "/a", "/b"),
            (&["/replies/1", "/replies/22", "/replies/x"], "/replies/*", "/replies/1/2"),
            (&["/t/a/rooms", "/t/bb/rooms"], "/t/*/rooms", "/t/a/billing"),
            (&["/job-1", "/job-22", "/job-3"], "/job-*", "/audit"),
            (&["/chat1", "/chat22", "/chat"], "/chat*", "/cha"),
            (&["/17/f3", "/a2/09"], "/*/*", "/billing/a"),
            (&["/1/2/3/4/5/6/7/8/9", "/1/2/3/4/5/6/7/88"], "/1/2/3/4/5/6/7/*", "/1/2/3/4/5/6/7"),
        ] {
            let joined = names.iter().map(|name| Names::single(name)).reduce(|a, b| a.join(&b)).unwrap();
            assert_eq!(joined.to_string(), expected);
            assert!(names.iter().all(|name| joined.contains(name)), "{expected}");
            assert!(!joined.contains(outside), "{expected}");
        }
    }
}
