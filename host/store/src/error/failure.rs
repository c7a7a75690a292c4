//! Why a request failed. Callers decide by the [`FailureKind`]; the message is only for people.

use crate::StoreError;
use crate::error::diagnosis::causes;
use std::error::Error;
use std::{fmt, io};

/// How a request failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The object does not exist.
    NotFound,
    /// A retry may succeed.
    Transient(Reason),
    /// A retry cannot help.
    Permanent(Reason),
}

/// The failures that callers treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// Space or a quota is exhausted.
    Full,
    /// The disk returned `EIO`.
    Unreadable,
    /// The store limits how often one key is written.
    KeyThrottled,
    /// The range may begin past the end of the object. Only a hint.
    InvalidRange,
    /// The object is in a storage class that cannot be read.
    Archived,
    /// The database is configured to lose commits in a crash.
    NotDurable,
    /// The database does not accept the credentials.
    LoginRejected,
    /// The database does not exist.
    MissingDatabase,
    /// A pinned request has reached another database server.
    ServerChanged,
    Other,
}

impl FailureKind {
    /// Classifies an error of a bucket or a file system. Their library exposes error codes only as text.
    pub(crate) fn of(error: &(dyn Error + 'static)) -> FailureKind {
        const FULL: [&str; 5] =
            ["quotaexceeded", "storagefull", "quota exceeded", "no space left", "no storage space"];
        let mut chain = std::iter::successors(Some(error), |&error| error.source());
        let is_full = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        };
        let text = causes(error).to_lowercase();
        if chain.any(|it| it.downcast_ref().is_some_and(is_full)) || FULL.iter().any(|it| text.contains(it)) {
            FailureKind::Full
        } else if text.ends_with(&io::Error::from(rustix::io::Errno::IO).to_string().to_lowercase()) {
            FailureKind::Unreadable
        } else if text.contains("status code: 429") && !text.contains("performing get") {
            FailureKind::KeyThrottled
        } else if text.contains("range") {
            FailureKind::InvalidRange
        } else {
            FailureKind::Other
        }
    }
}

/// A classified error.
#[derive(Clone, Debug)]
pub(crate) struct Reason {
    pub cause: FailureKind,
    pub message: String,
    /// What an operator can do, unless the message says so.
    pub remedy: Option<&'static str>,
}

impl Reason {
    pub(crate) fn new(cause: FailureKind, message: impl Into<String>) -> Reason {
        Reason { cause, message: message.into(), remedy: None }
    }

    /// The public error of the operation `what`.
    pub(crate) fn failed(self, what: impl Into<String>) -> StoreError {
        StoreError::Failed { what: what.into(), reason: self.to_string() }
    }

    /// The public error of a probe's operation.
    pub(crate) fn probe_failed(self, right: &'static str) -> StoreError {
        match self.cause {
            FailureKind::Full => StoreError::Full(self.to_string()),
            FailureKind::NotDurable => StoreError::CannotFence(self.to_string()),
            _ => StoreError::Right { right, reason: self.to_string() },
        }
    }
}

impl From<String> for Reason {
    fn from(message: String) -> Reason {
        Reason::new(FailureKind::Other, message)
    }
}

impl From<&str> for Reason {
    fn from(message: &str) -> Reason {
        Reason::new(FailureKind::Other, message)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.remedy.map_or(Ok(()), |remedy| write!(f, "; {remedy}"))
    }
}

impl Error for Reason {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_buckets_and_file_systems_are_classified() {
        let text = |text: &str| io::Error::other(text.to_owned());
        for (source, cause) in [
            (io::Error::new(io::ErrorKind::StorageFull, "the rest is reserved"), FailureKind::Full),
            (rustix::io::Errno::DQUOT.into(), FailureKind::Full),
            (text("status code: 507: <Code>XMinioStorageFull</Code>"), FailureKind::Full),
            (rustix::io::Errno::IO.into(), FailureKind::Unreadable),
            (text("Error performing PUT: status code: 429"), FailureKind::KeyThrottled),
            (text("Error performing GET: status code: 429"), FailureKind::Other),
            (text("status code: 416 Range Not Satisfiable"), FailureKind::InvalidRange),
        ] {
            let error = object_store::Error::Generic { store: "test", source: source.into() };
            assert_eq!(FailureKind::of(&error), cause, "{error}");
        }
    }
}
