//! Node configuration and its validation. This module performs no I/O.

mod formats;

pub use formats::{LogFormat, WalForm};
pub use headwater_node_admin_api::values::*;
pub use headwater_node_http::{Routing, parse_origin};

/// An invalid configuration, with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);
