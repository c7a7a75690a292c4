//! Classifies a failure of PostgreSQL, PgBouncer or the connection, and finds its remedy.

use crate::backend::database::server_changed;
use crate::error::diagnosis::causes;
use crate::error::failure::{FailureKind, Reason};
use std::fmt::Display;
use tokio_postgres::error::SqlState;

pub(super) const STORE: &str = "PostgreSQL";

pub(crate) const NETWORK_REMEDY: &str =
    "check that PostgreSQL and its synchronous standbys are running, and the host and port in the store URL";
const PRIMARY_REMEDY: &str = "connect to the primary, with default_transaction_read_only off";
const SCHEMA_REMEDY: &str =
    "create the schema and grant the user USAGE and CREATE on it, or set table=SCHEMA.NAME";
const ROW_SECURITY_REMEDY: &str =
    "connect as the table's owner or a member of it, without FORCE ROW LEVEL SECURITY";
const LOCATION_REMEDY: &str = "write the location in full, as in postgres://USER@HOST:PORT/DATABASE";

/// Fragments of the driver's errors. The server translates its messages, so they are matched by SQLSTATE. PgBouncer
/// has one code for everything.
const DIAGNOSES: &[(&[&str], FailureKind, &str)] = &[
    (
        &["28P01", "authentication failed", "password missing"],
        FailureKind::LoginRejected,
        "check the user in the store URL, and set its password in PGPASSWORD or in the file that PGPASSFILE names",
    ),
    (
        &["3D000", "no such database"],
        FailureKind::MissingDatabase,
        "create the database, or correct its name in the store URL",
    ),
    (
        &["28000"],
        FailureKind::LoginRejected,
        "check the user, sslmode and sslcert in the store URL, and the server's pg_hba.conf",
    ),
    (&["3F000"], FailureKind::Other, SCHEMA_REMEDY),
    (
        &["42501"],
        FailureKind::Other,
        "the user needs CONNECT on the database and CREATE on the schema, and should own the table or be a member of its owner",
    ),
    (&["42P01"], FailureKind::Other, "the table was dropped, or this is another database"),
    (
        &["42703", "42804", "42809", "42P10"],
        FailureKind::Other,
        "this is not a table of Headwater; choose another with table=NAME",
    ),
    (&["25006"], FailureKind::Other, PRIMARY_REMEDY),
    (
        &["53100"],
        FailureKind::Full,
        "the database has no space left: delete or trim streams, or enlarge its disk",
    ),
    (
        &["53300", "max_client_conn"],
        FailureKind::Other,
        "raise the connection limit, or connect through PgBouncer",
    ),
    (&["channel binding"], FailureKind::Other, "use TLS and a SCRAM password, or set channel_binding=prefer"),
    (&["does not support TLS"], FailureKind::Other, "turn on ssl in the server, or set sslmode=disable"),
    (
        &["not valid for name"],
        FailureKind::Other,
        "use a host among the certificate's alternative names, or sslmode=verify-ca",
    ),
    (&["UnsupportedCertVersion"], FailureKind::Other, "give the server an X.509 version 3 certificate"),
    (
        &["invalid peer certificate"],
        FailureKind::Other,
        "set sslrootcert to the server's CA certificate, and check its expiry",
    ),
    (
        &["error connecting", "error communicating", "connection closed", "57P0"],
        FailureKind::Other,
        NETWORK_REMEDY,
    ),
];

/// Why a statement failed. Its transaction may still have committed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Driver(#[from] tokio_postgres::Error),
    #[error("connection closed")]
    Closed,
    #[error("timed out connecting")]
    ConnectTimeout,
    #[error("the server is a standby or read-only")]
    Standby,
    #[error("the server is a former primary, on an earlier timeline than one that this process has used")]
    FormerPrimary,
    #[error("another server has taken the place of the one that was running the statement")]
    Replaced,
    #[error("the server is not the one to which the statement is pinned")]
    NotPinnedServer,
    #[error("the search_path has no schema in which to create the table")]
    NoSchema,
    #[error("row-level security hides the rows of the table from this user")]
    HiddenRows,
    #[error("the table is missing and is not created, because {0}")]
    DoubtfulLocation(&'static str),
    #[error("commits are not durable: {0}")]
    NotDurable(String),
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(super) fn code(&self) -> Option<&SqlState> {
        match self {
            Error::Driver(error) => error.code(),
            _ => None,
        }
    }

    pub(super) fn is_login_rejected(&self) -> bool {
        self.reason().cause == FailureKind::LoginRejected
    }

    /// Orders the failures of several endpoints. That one is a standby or is down says least.
    pub(super) fn relevance(&self) -> u8 {
        match self {
            Error::Standby => 0,
            Error::Closed | Error::ConnectTimeout => 1,
            Error::Driver(error) if error.code().is_none() && !self.is_login_rejected() => 1,
            _ => 2,
        }
    }

    pub(super) fn reason(&self) -> Reason {
        let (cause, remedy) = match self {
            Error::Driver(error) => return diagnose(error),
            Error::Closed | Error::ConnectTimeout => (FailureKind::Other, Some(NETWORK_REMEDY)),
            Error::Standby => (FailureKind::Other, Some(PRIMARY_REMEDY)),
            Error::FormerPrimary => {
                (FailureKind::Other, Some("make the store URL lead to the promoted server"))
            }
            Error::NoSchema => (FailureKind::Other, Some(SCHEMA_REMEDY)),
            Error::HiddenRows => (FailureKind::Other, Some(ROW_SECURITY_REMEDY)),
            Error::DoubtfulLocation(_) => (FailureKind::Other, Some(LOCATION_REMEDY)),
            Error::NotDurable(_) => (FailureKind::NotDurable, None),
            Error::Replaced | Error::NotPinnedServer | Error::Other(_) => (FailureKind::Other, None),
        };
        Reason { cause, message: self.to_string(), remedy }
    }

    /// The error of a request to `database`. Its source is a [`Reason`].
    pub(super) fn at(&self, database: &dyn Display) -> object_store::Error {
        if matches!(self, Error::NotPinnedServer) {
            return server_changed();
        }

        let mut reason = self.reason();
        reason.message = format!("{database}: {}", reason.message).replace(char::is_control, " ");
        let is_denied =
            |code: &SqlState| code.code().starts_with("28") || *code == SqlState::INSUFFICIENT_PRIVILEGE;
        match self.code().is_some_and(is_denied) {
            true => object_store::Error::PermissionDenied { path: String::new(), source: reason.into() },
            false => object_store::Error::Generic { store: STORE, source: reason.into() },
        }
    }
}

fn diagnose(error: &tokio_postgres::Error) -> Reason {
    // The detail of a server's error can quote a row.
    let message = match error.as_db_error() {
        Some(error) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
        None => causes(error),
    };
    match DIAGNOSES.iter().find(|(fragments, ..)| fragments.iter().any(|it| message.contains(it))) {
        Some(&(_, cause, remedy)) => Reason { cause, message, remedy: Some(remedy) },
        None => message.into(),
    }
}
