//! Draws conclusions from what `HEAD` returns for a source and its copy.

use super::destination::REMEDY;
use crate::output::format::sanitize;
use anyhow::{Result, ensure};
use headwater_client::internal::Retention;
use headwater_client::{Expiry, Metadata};
use headwater_node_protocol::media::same_type;
use headwater_node_protocol::offset::{self, Offset};
use headwater_node_protocol::time;
use std::time::Duration;

/// How far a server's clock may be ahead of this machine's.
const CLOCK_SKEW_MS: u64 = 10_000;
/// Before cluster version 22, a copy gets the defaults of its prefix.
const DEFAULTS_HINT: &str =
    "if a default caused this, finalize the destination's upgrade or lift the default";

pub(crate) struct Settings {
    pub source: Metadata,
    pub copy: Metadata,
}

impl Settings {
    /// Fails if the destination cannot be a copy. `earlier` is the source's expiry when it was last copied.
    pub(crate) fn check(&self, earlier: Option<&Expiry>, is_resumed: bool) -> Result<()> {
        let Settings { source, copy } = self;
        ensure!(
            same_type(&copy.content_type, &source.content_type),
            "the destination has the content type {}, not {}; {REMEDY}",
            copy.content_type,
            source.content_type
        );
        ensure!(
            copy.earliest_offset.is_none() || (is_resumed && self.shares_retention()),
            "the destination was trimmed, so it cannot be compared with the source; {REMEDY}"
        );
        ensure!(
            same_expiry(&copy.expiry, &source.expiry) || earlier.is_none_or(|it| *it == source.expiry),
            "the source was created again with {}, but the destination has {}; {REMEDY}",
            describe_expiry(&source.expiry),
            describe_expiry(&copy.expiry)
        );
        ensure!(
            !may_expire_earlier(&copy.expiry, &source.expiry),
            "the destination keeps less than the source: it has {}, but the source has {}; {DEFAULTS_HINT}, and \
             then {REMEDY}",
            describe_expiry(&copy.expiry),
            describe_expiry(&source.expiry)
        );
        ensure!(
            !retains_less(copy.retention, source.retention),
            "the destination keeps less than the source: it has {}, but the source has {}; {DEFAULTS_HINT}, and \
             then change its limits with `headwater retain`",
            describe_retention(copy.retention),
            describe_retention(source.retention)
        );
        Ok(())
    }

    /// What the copy has in place of the source's settings. These lose no data, so they are not errors.
    pub(crate) fn differences(&self) -> Vec<String> {
        let Settings { source, copy } = self;
        let mut differences = Vec::new();
        let mut add = |kept, wanted| differences.push(format!("has {kept}, but its source has {wanted}"));
        if !same_expiry(&copy.expiry, &source.expiry) {
            add(describe_expiry(&copy.expiry), describe_expiry(&source.expiry));
        }
        if copy.retention != source.retention {
            add(describe_retention(copy.retention), describe_retention(source.retention));
        }
        if let Some(seconds) = copy.close_after
            && !copy.closed
        {
            differences
                .push(format!("has a close timer of {seconds} s, which can close it before its source"));
        }
        differences
    }

    /// Whether both servers trim the stream by the same limits, each in its own time.
    pub(crate) fn shares_retention(&self) -> bool {
        self.copy.retention == self.source.retention && self.source.retention != Retention::default()
    }
}

/// Recognizes the server by the form of its offsets, which no proxy changes.
pub(crate) fn is_headwater(stream: &Metadata) -> bool {
    matches!(offset::parse(&stream.next_offset), Ok(Offset::Token(_)))
}

/// Whether a stream can have expired, if it was last read at most `idle` ago.
pub(crate) fn may_have_expired(expiry: &Expiry, idle: Duration, now_ms: u64) -> bool {
    match expiry {
        Expiry::Ttl(seconds) => idle.as_secs() >= *seconds,
        Expiry::At(at) => time::parse(at).is_none_or(|at| at <= now_ms + CLOCK_SKEW_MS),
        _ => false,
    }
}

fn same_expiry(a: &Expiry, b: &Expiry) -> bool {
    match (a, b) {
        (Expiry::At(a), Expiry::At(b)) => time::parse(a) == time::parse(b),
        _ => a == b,
    }
}

/// A TTL and a fixed time cannot be compared, so either may come first.
fn may_expire_earlier(copy: &Expiry, source: &Expiry) -> bool {
    match (copy, source) {
        (Expiry::Never, _) => false,
        (Expiry::Ttl(copy), Expiry::Ttl(source)) => copy < source,
        (Expiry::At(copy), Expiry::At(source)) => time::parse(copy) < time::parse(source),
        _ => true,
    }
}

fn retains_less(copy: Retention, source: Retention) -> bool {
    let is_lower =
        |copy: Option<u64>, source: Option<u64>| copy.unwrap_or(u64::MAX) < source.unwrap_or(u64::MAX);
    is_lower(copy.age, source.age) || is_lower(copy.bytes, source.bytes)
}

fn describe_expiry(expiry: &Expiry) -> String {
    match expiry {
        Expiry::Ttl(seconds) => format!("a TTL of {seconds} s"),
        Expiry::At(at) => format!("the expiry time {}", sanitize(at)),
        _ => "no expiry".to_owned(),
    }
}

fn describe_retention(retention: Retention) -> String {
    match (retention.age, retention.bytes) {
        (None, None) => "no retention limit".to_owned(),
        (Some(age), None) => format!("a retention limit of {age} s"),
        (None, Some(bytes)) => format!("a retention limit of {bytes} bytes"),
        (Some(age), Some(bytes)) => format!("retention limits of {age} s and {bytes} bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_must_not_expire_before_its_source() {
        let at = |year: u32| Expiry::At(format!("{year}-01-01T00:00:00Z"));
        for (copy, source, expected) in [
            (Expiry::Never, Expiry::Ttl(1), false),
            (Expiry::Ttl(2), Expiry::Ttl(2), false),
            (at(2031), at(2030), false),
            (Expiry::Ttl(1), Expiry::Ttl(2), true),
            (Expiry::Ttl(1), Expiry::Never, true),
            (Expiry::Ttl(1), at(2030), true),
            (at(2030), at(2031), true),
        ] {
            assert_eq!(may_expire_earlier(&copy, &source), expected, "{copy:?} {source:?}");
        }
    }
}
