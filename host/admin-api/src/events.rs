//! `/admin/events`.

use crate::query;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// The recent changes that one node has seen. They are kept in memory only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Events {
    /// When the node began recording, in milliseconds since the Unix epoch. If it changes, ids start over.
    pub since: u64,
    /// The events, oldest first.
    pub events: Vec<Event>,
}

/// A change in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Increases by one with each event on this node.
    pub id: u64,
    /// When this node saw it, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The subject: `node`, `leader`, `policy`, `transfer`, `recovery`, `cluster`, or `admin` for a request to this
    /// node. Later versions may add more.
    pub kind: String,
    /// The node that it concerns, if any.
    #[schema(required)]
    pub node: Option<u64>,
    /// What happened.
    pub message: String,
}

/// Query of `GET /admin/events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Return only events with a higher id.
    #[param(required = false, default = 0)]
    pub after: u64,
}

impl FromStr for EventsQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text.is_empty() => Ok(Self::default()),
            Some(("after", id)) => match id.parse() {
                Ok(after) => Ok(Self { after }),
                Err(_) => Err(format!("invalid event id `{id}`: expected a number")),
            },
            other => Err(query::unknown_parameter(other.map_or(text, |(name, _)| name))),
        }
    }
}
