//! Adds the relevant flags to the errors of `headwater-client`, which knows none.

use anyhow::anyhow;
use headwater_client::{Error, ErrorKind};
use std::io;

/// Explains the failure of a stream command.
pub(crate) fn stream(error: anyhow::Error) -> anyhow::Error {
    let Some(cause) = error.downcast_ref::<Error>() else { return error };
    let remedy = match (cause.kind(), cause.earliest_offset()) {
        (_, Some(offset)) => format!(": resume with --offset {offset}"),
        (ErrorKind::Unauthorized | ErrorKind::Forbidden, _) => {
            " (--token-file FILE or HEADWATER_TOKEN; `headwater token create` makes one)".to_owned()
        }
        _ => for_node(cause, "--url"),
    };
    anyhow!("{error:#}{remedy}")
}

/// Explains a failure to reach the admin API. Callers can downcast a failed connect to its I/O error.
pub(crate) fn admin(error: &Error) -> anyhow::Error {
    let message = format!("{error}{}", for_node(error, "--admin"));
    match error.io_kind() {
        Some(kind) => io::Error::new(kind, message).into(),
        None => anyhow!(message),
    }
}

/// Explains a failure to connect to any server.
pub(crate) fn connection(error: &Error) -> anyhow::Error {
    anyhow!("{error}{}", for_certificate(error))
}

/// Explains a failure to reach a node with `headwater probe`.
pub(crate) fn probe(error: &Error) -> anyhow::Error {
    if error.is_first_refusal() {
        return anyhow!("{error}; if the node listens elsewhere, select it with --url URL");
    }
    connection(error)
}

fn for_node(error: &Error, url_flag: &str) -> String {
    if error.is_first_refusal() {
        return format!("; start a local cluster with `headwater dev`, or select a node with {url_flag} URL");
    }
    for_certificate(error).to_owned()
}

fn for_certificate(error: &Error) -> &'static str {
    if error.kind() == ErrorKind::UntrustedCertificate {
        " (--ca-file FILE or HEADWATER_CA_FILE)"
    } else {
        ""
    }
}
