//! Describes a failure of PostgreSQL, PgBouncer or the connection, with its remedy.

use crate::diagnosis::{Remedies, causes, look_up};
use std::fmt::Display;
use tokio_postgres::error::SqlState;

pub(super) const STORE: &str = "PostgreSQL";

pub(crate) const NETWORK_REMEDY: &str =
    "check that PostgreSQL and its synchronous standbys are running, and the host and port in the store URL";

pub(crate) const CREATE_DATABASE_REMEDY: &str = "create the database, or correct its name in the store URL";
const PRIMARY_REMEDY: &str = "connect to the primary, with default_transaction_read_only off";

/// The server translates its messages, so they are matched by SQLSTATE. PgBouncer has one code for everything.
const REMEDIES: Remedies = &[
    (
        &["28P01", "authentication failed", "password missing"],
        "check the user in the store URL, and set its password in PGPASSWORD or in the file that PGPASSFILE names",
    ),
    (&["3D000", "no such database"], CREATE_DATABASE_REMEDY),
    (&["28000"], "check the user and sslmode in the store URL, and the server's pg_hba.conf"),
    (&["3F000"], "create the schema and grant the user USAGE and CREATE on it, or set table=SCHEMA.NAME"),
    (&["42501"], "the user needs CONNECT on the database and CREATE on the schema, and should own the table"),
    (&["42P01"], "the table was dropped, or this is another database"),
    (
        &["42703", "42804", "42809", "42P10"],
        "this is not a table of Headwater; choose another with table=NAME",
    ),
    (&["25006", STANDBY], PRIMARY_REMEDY),
    // `is_full` recognizes these words.
    (&["53100"], "the database has no space left: delete or trim streams, or enlarge its disk"),
    (&["53300", "max_client_conn"], "raise the connection limit, or connect through PgBouncer"),
    (&["does not support TLS"], "turn on ssl in the server, or set sslmode=disable"),
    (&["not valid for name"], "use a host among the certificate's alternative names, or sslmode=verify-ca"),
    (&["UnsupportedCertVersion"], "give the server an X.509 version 3 certificate"),
    (&["invalid peer certificate"], "set sslrootcert to the server's CA certificate, and check its expiry"),
    (&["error connecting", "error communicating", "connection closed", "57P0"], NETWORK_REMEDY),
];

pub(crate) const NOT_DURABLE: &str = "commits are not durable";
pub(super) const STANDBY: &str = "the server is a standby";

/// Why a statement failed. Its transaction may still have committed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Driver(#[from] tokio_postgres::Error),
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(super) fn code(&self) -> Option<&SqlState> {
        match self {
            Error::Driver(error) => error.code(),
            Error::Other(_) => None,
        }
    }

    /// The error of a request to `database`. Its source is the complete description.
    pub(super) fn at(&self, database: &dyn Display) -> object_store::Error {
        let cause = match self {
            // The detail of a server's error can quote a row.
            Error::Driver(error) => match error.as_db_error() {
                Some(error) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
                None => causes(error),
            },
            Error::Other(reason) => reason.clone(),
        };
        let remedy = look_up(REMEDIES, &cause).map(|remedy| format!("; {remedy}")).unwrap_or_default();
        let source = format!("{database}: {cause}{remedy}").replace(char::is_control, " ").into();
        let is_denied =
            |code: &SqlState| code.code().starts_with("28") || *code == SqlState::INSUFFICIENT_PRIVILEGE;
        match self.code().is_some_and(is_denied) {
            true => object_store::Error::PermissionDenied { path: String::new(), source },
            false => object_store::Error::Generic { store: STORE, source },
        }
    }
}
