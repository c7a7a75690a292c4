//! Sends messages to the routes of other members, and records which members respond.

use super::routes::MEMBER_REPLACED;
use crate::counters::Counters;
use crate::error::Fatal;
use crate::fatal::FatalCell;
use bytes::Bytes;
use headwater_node_env::{Env, count};
use headwater_node_transport::{Lane, PeerError, Transport};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct Client {
    env: Env,
    transport: Transport,
    counters: Arc<Counters>,
    fatal: FatalCell,
    /// Monotonic time of each member's last response.
    last_response: Mutex<BTreeMap<u64, Duration>>,
}

impl Client {
    pub(crate) fn new(env: Env, transport: Transport, counters: Arc<Counters>, fatal: FatalCell) -> Client {
        Client { env, transport, counters, fatal, last_response: Mutex::default() }
    }

    /// Encodes a message in the cluster's current protocol.
    pub(crate) fn message<T: serde::Serialize>(&self, value: &T) -> Vec<u8> {
        crate::wire::message(self.transport.format().current(), value)
    }

    /// Sends a request to a member and buffers the response.
    pub(crate) async fn request(
        &self,
        member: u64,
        lane: Lane,
        path: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let Some(peer) = self.transport.book().get(member) else {
            let why = "address unknown".to_owned();
            return Err(PeerError::NotSent { peer: format!("member {member}"), why });
        };
        let response = self.request_at(&peer.address, Some(member), lane, path, message, timeout).await;
        if response.is_ok() {
            self.last_response.lock().insert(member, self.env.clock.monotonic());
        }
        response
    }

    /// Whether a member responded to any request recently. Raft heartbeats alone cannot tell, because they
    /// queue behind disk writes and snapshot installation.
    pub(crate) fn responded_within(&self, member: u64, within: Duration) -> bool {
        let last_response = self.last_response.lock().get(&member).copied();
        last_response
            .is_some_and(|last_response| self.env.clock.monotonic().saturating_sub(last_response) < within)
    }

    /// Sends a request to an address. Any status but 200 is an error.
    pub(crate) async fn request_at(
        &self,
        address: &str,
        member: Option<u64>,
        lane: Lane,
        path: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let (status, body) = self.transport.call(address, member, lane, path, message, timeout).await?;
        if status == StatusCode::OK {
            return Ok(body);
        }
        if status == MEMBER_REPLACED {
            self.fatal.report(Fatal::PlaceTaken);
        }
        count(&self.counters.peer_failures);
        Err(PeerError::Refused { peer: address.to_owned(), why: String::from_utf8_lossy(&body).into_owned() })
    }
}
