//! Decides which clients a full node refuses. Live readers go first, so that they cannot lock out writers.
//!
//! A connection's purpose is unknown until its first request, so the listener accepts connections beyond the point
//! at which the node is *crowded*. Those cannot start a live read, and are closed after a read.

use super::Capacity;
use super::memory::{LOW_MEMORY, Pressure};
use super::overload::{ClientConnection, Limit, Overload};
use super::shares::Place;
use crate::error::{Problem, RETRY_AFTER};
use headwater_node_auth::Holder;
use headwater_node_protocol::headers::names;
use headwater_node_stream::quota::ReaderSlot;
use http::{Version, request};
use std::sync::atomic::Ordering::Relaxed;
use tokio_util::sync::CancellationToken;

/// A quarter of `--max-connections`, up to this many, is not available to live readers.
const MAX_RESERVED: usize = 1_000;
/// Approximate memory of a connection or a live reader.
const CLIENT_BYTES: u64 = 32 << 10;
/// Longer names count against the share for long names.
const SHORT_NAME: usize = 256;

const TOO_MANY_LONG_NAMES: &str = "cannot create the stream: names over 256 bytes have used up their share of memory; \
    use a shorter name, retry when fewer such streams are open, or raise --memory-limit";

/// What a live read holds until its response ends.
pub(crate) struct AdmittedReader {
    _quota: ReaderSlot,
    /// `None` with `--auth none`.
    place: Option<Place>,
    /// Closes the reader's connection. `None` if other requests share that.
    close: Option<CancellationToken>,
}

impl AdmittedReader {
    /// The token that is cancelled if the reader loses its place to another credential.
    pub(crate) fn displacement(&self) -> Option<CancellationToken> {
        self.place.as_ref().map(|place| place.displaced.clone())
    }
}

impl Drop for AdmittedReader {
    /// A reader that has lost its place to another credential frees its connection too.
    fn drop(&mut self) {
        let is_displaced = self.place.as_ref().is_some_and(|place| place.displaced.is_cancelled());
        if let Some(close) = self.close.as_ref().filter(|_| is_displaced) {
            close.cancel();
        }
    }
}

impl Capacity {
    pub(crate) fn has_pressure(&self, at_least: Pressure) -> bool {
        self.ledger.pressure() >= at_least
    }

    /// Whether there is memory for another connection or live reader, given that there are `count`.
    pub(crate) fn has_memory_for(&self, count: u64) -> bool {
        !self.has_pressure(Pressure::High)
            || self.settings.memory.connections.is_none_or(|share| count < share / CLIENT_BYTES)
    }

    /// Rejects a new stream if memory is short, because no queue bounds the memory of streams.
    /// `long_names` returns the bytes that count against the share for long names.
    pub(crate) fn admit_new_stream(
        &self,
        name: &str,
        long_names: impl FnOnce() -> u64,
    ) -> Result<(), Problem> {
        let share = self.settings.memory.long_names.filter(|_| name.len() > SHORT_NAME);
        let cause = if self.has_pressure(Pressure::Critical) {
            LOW_MEMORY
        } else if share.is_some_and(|share| long_names() >= share) {
            TOO_MANY_LONG_NAMES
        } else {
            return Ok(());
        };
        self.admission.refused_write.record(Limit::Memory, &self.env);
        Err(Problem::unavailable(cause, RETRY_AFTER))
    }

    /// Whether there is memory for another connection. Those of live readers do not count against it.
    pub(crate) fn has_memory_for_connection(&self) -> bool {
        self.has_memory_for(self.other_connections())
    }

    /// Whether there is memory for the buffers of a connection that was accepted earlier, and has been silent.
    pub(crate) fn has_memory_for_buffers(&self) -> bool {
        self.has_memory_for(self.other_connections().saturating_sub(1))
    }

    /// The connections that have carried no live read.
    pub(crate) fn other_connections(&self) -> u64 {
        let readers = self.admission.reader_connections.load(Relaxed);
        self.http_counters.connections.load(Relaxed).saturating_sub(readers)
    }

    /// Admits a live read that this node serves or forwards.
    pub(crate) fn admit_reader(
        &self,
        _quota: ReaderSlot,
        head: &request::Parts,
        connection: Option<&ClientConnection>,
        holder: Option<Holder>,
    ) -> Result<AdmittedReader, Problem> {
        let shares = &self.admission.shares;
        let crowded = connection.and_then(|connection| self.crowded(connection));
        if let Some(limit) = self.reader_limit().or(crowded) {
            self.admission.refused_reader.record(limit, &self.env);
            let readers = self.http_counters.live_readers.load(Relaxed);
            // The reads of relaying nodes have no holder and cannot be displaced, so they may keep out only half.
            let is_full_of_relays = limit == Limit::LiveReaders
                && crowded.is_none()
                && self.has_memory_for(readers)
                && shares.total() < self.settings.max_live / 2;
            // A relay that asks for its start gives up its place at once, so only this bounds their number.
            let may_exceed = !head.headers.contains_key(names::START_ONLY)
                || readers < self.settings.max_live.saturating_mul(3) / 2;
            let finds_room = || is_full_of_relays || shares.make_room(holder, crowded.is_some());
            if !(self.has_auth && may_exceed && finds_room()) {
                return Err(Problem::unavailable(limit.detail(), RETRY_AFTER));
            }
        }
        if connection.is_some_and(|connection| !connection.has_reader.swap(true, Relaxed)) {
            self.admission.reader_connections.fetch_add(1, Relaxed);
        }

        let is_multiplexed = head.version >= Version::HTTP_2;
        let place = if self.has_auth { Some(shares.add(holder, is_multiplexed)) } else { None };
        let close = connection.filter(|_| !is_multiplexed).map(|connection| connection.close.clone());
        Ok(AdmittedReader { _quota, place, close })
    }

    /// Whether another node may relay a new live read. If not, it shows this node the client's request.
    pub(crate) fn admits_relay(&self) -> bool {
        self.reader_limit().inspect(|limit| self.admission.refused_reader.record(*limit, &self.env)).is_none()
    }

    /// The limit that the live readers have reached, if any.
    fn reader_limit(&self) -> Option<Limit> {
        let readers = self.http_counters.live_readers.load(Relaxed);
        if readers >= self.settings.max_live {
            Some(Limit::LiveReaders)
        } else {
            (!self.has_memory_for(readers)).then_some(Limit::Memory)
        }
    }

    /// The limit whose room for writers `connection` takes, if any. One with a live reader was admitted below it.
    pub(crate) fn crowded(&self, connection: &ClientConnection) -> Option<Limit> {
        let open = self.http_counters.connections.load(Relaxed);
        let max = self.settings.max_connections;
        if connection.has_reader.load(Relaxed) {
            None
        } else if open > (max - (max / 4).min(MAX_RESERVED)) as u64 {
            Some(Limit::Connections)
        } else {
            (!self.has_memory_for(open.saturating_sub(1))).then_some(Limit::Memory)
        }
    }

    pub(crate) fn overload(&self) -> Overload {
        let admission = &self.admission;
        let now = self.env.clock.monotonic();
        Overload {
            readers: admission.refused_reader.recent(now),
            connections: admission.refused_connection.recent(now),
            writes: admission.refused_write.recent(now).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;
    use headwater_node_env::sim::World;
    use headwater_node_stream::quota::Accounts;
    use http::Request;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn relays_exceed_the_limit_by_at_most_half() {
        let settings = Settings { max_live: 6, ..Settings::default() };
        let capacity = Capacity::new(&World::new(1).env("n"), &settings, true, Arc::default());
        let admits = |request: request::Builder, relays| {
            capacity.http_counters.live_readers.store(relays, Relaxed);
            let (head, ()) = request.body(()).unwrap().into_parts();
            let slot = Accounts::default().admit_reader().unwrap();
            capacity.admit_reader(slot, &head, None, None).is_ok()
        };

        let relay = || Request::get("/a").header(names::START_ONLY, "true");
        assert!(admits(relay(), 8));
        assert!(!admits(relay(), 9));
        assert!(admits(Request::get("/a"), 9), "relays keep out the node's own clients");
    }
}
