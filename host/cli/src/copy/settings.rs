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

pub struct Settings {
    pub source: Metadata,
    pub copy: Metadata,
}

impl Settings {
    /// Fails if the destination cannot be a copy. `earlier` is the source's expiry when it was last copied.
    pub fn check(&self, earlier: Option<&Expiry>, is_resumed: bool) -> Result<()> {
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
        Ok(())
    }

    /// What the copy has in place of the source's settings. A server can impose these, so they are not errors.
    pub fn differences(&self) -> Vec<String> {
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
    pub fn shares_retention(&self) -> bool {
        self.copy.retention == self.source.retention && self.source.retention != Retention::default()
    }
}

/// Recognizes the server by the form of its offsets, which no proxy changes.
pub fn is_headwater(stream: &Metadata) -> bool {
    matches!(offset::parse(&stream.next_offset), Ok(Offset::Token(_)))
}

/// Whether a stream can have expired, if it was last read at most `idle` ago.
pub fn may_have_expired(expiry: &Expiry, idle: Duration, now_ms: u64) -> bool {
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
