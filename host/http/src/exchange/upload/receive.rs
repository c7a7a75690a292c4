//! Buffers a request body, within the share for uploads and at a minimum pace.

use super::UploadError;
use super::keep_alive::{self, KeepAlive};
use crate::capacity::memory::Pressure;
use crate::capacity::overload::Limit;
use crate::capacity::{Reservation, Use, Watch};
use crate::conn::repoll;
use crate::payer::Payer;
use crate::shared::Shared;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use headwater_node_auth::Grant;
use headwater_node_env::{boxed, count};
use headwater_node_protocol::limits::PACE;
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::task::Poll;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// This much of a body is a part of its request's own memory, so that stalled uploads cannot keep out a small one.
pub(crate) const UNRESERVED: usize = 4 << 10;
/// The first reservation. Each later one at least doubles the total.
pub(crate) const FIRST_RESERVATION: usize = 64 << 10;
/// How long a request waits for upload memory before it gets 503.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);
/// A run of chunks ends after this many, or after this many bytes. The limits are checked between runs.
const RUN_CHUNKS: usize = 256;
const RUN_BYTES: usize = 16 << 10;

/// Receives the body of one request.
pub(crate) struct Receiver<'a> {
    pub shared: &'a Shared,
    pub grant: Option<&'a Grant>,
    pub payer: &'a Payer,
    pub deadline: Duration,
    /// What the client may send while nothing is read.
    pub window: usize,
    /// Set for an append.
    pub keep_alive: Option<KeepAlive<'a>>,
}

/// A complete body.
pub(crate) struct Received {
    pub bytes: Bytes,
    pub reservation: Option<Reservation>,
    /// The time spent waiting for the client.
    pub waited: Duration,
}

/// The memory of a body that is being received.
struct Claim {
    bytes: usize,
    reservation: Option<Reservation>,
    /// Set once the node has had to wait for the client. The token is cancelled if the memory is reclaimed.
    watch: Option<(Watch, CancellationToken)>,
}

/// Enforces the minimum upload rate.
#[derive(Default)]
struct RateCheck {
    /// Monotonic end of the current window.
    deadline: Duration,
    bytes: usize,
    /// Total time spent waiting for frames.
    waited: Duration,
    /// Whether bytes have arrived since the last wait.
    has_progress: bool,
    /// The monotonic time from which progress renews the stream again.
    next_renewal: Duration,
}

impl Receiver<'_> {
    pub(crate) async fn read_whole(
        &self,
        incoming: &mut Incoming,
        limit: usize,
    ) -> Result<Received, UploadError> {
        let hint = incoming.size_hint();
        let declared = usize::try_from(hint.lower()).unwrap_or(usize::MAX);
        let most = hint
            .upper()
            .and_then(|upper| usize::try_from(upper).ok())
            .map_or(limit, |upper| upper.min(limit));

        // Reserve memory for received bytes only: announcing a large body costs a client nothing.
        let mut claim = Claim { bytes: most.min(UNRESERVED), reservation: None, watch: None };
        let mut bytes = BytesMut::new();
        let mut rate = RateCheck::default();
        while let Some(frame) = self.next_frame(incoming, &mut bytes, &mut rate, &mut claim).await? {
            let Ok(data) = frame.into_data() else { continue };
            self.payer.charge_upload(&*self.shared.env.clock, data.len());

            let length = bytes.len() + data.len();
            if length > limit {
                return Err(UploadError::TooLarge { limit });
            }
            if length > FIRST_RESERVATION && self.shared.capacity.has_pressure(Pressure::Critical) {
                self.shared.capacity.admission.refused_write.record(Limit::Memory, &self.shared.env);
                return Err(busy(self.shared));
            }
            if length > claim.bytes {
                boxed(|| self.extend(&mut claim, length, declared, most)).await?;
            }

            if length > bytes.capacity() {
                bytes.reserve(claim.bytes - bytes.len());
            }
            // Copied, so that a few bytes do not keep a whole receive buffer alive.
            bytes.extend_from_slice(&data);
            if incoming.is_end_stream() {
                break;
            }
        }
        Ok(Received { bytes: fitted(bytes), reservation: claim.reservation, waited: rate.waited })
    }

    /// Makes `claim` cover `length` bytes, of a body that has at least `declared` and at most `most`.
    async fn extend(
        &self,
        claim: &mut Claim,
        length: usize,
        declared: usize,
        most: usize,
    ) -> Result<(), UploadError> {
        let uploads = &self.shared.capacity.uploads;
        let rest = declared.saturating_sub(claim.bytes);
        let wanted = if claim.reservation.is_none() {
            FIRST_RESERVATION
        } else if uploads.available() >= rest + uploads.size() / 2 {
            // A buffer that grows is copied, so use spare memory for the whole body.
            declared.max(2 * claim.bytes)
        } else {
            2 * claim.bytes
        };
        let total = wanted.min(most).max(length);

        match &mut claim.reservation {
            // Waiters hold almost no memory, so they cannot deadlock.
            None => claim.reservation = Some(self.reserve(total, most).await?),
            // Holders could, so they do not wait.
            Some(reservation) => {
                let more = uploads.try_reserve(total - claim.bytes, usize::MAX);
                reservation.merge(more.ok_or_else(|| busy(self.shared))?);
            }
        }
        claim.bytes = total;
        if let Some((watch, _)) = &claim.watch {
            watch.resize(total);
        }
        Ok(())
    }

    /// Reserves `bytes` for a body of `length`.
    pub(crate) async fn reserve(&self, bytes: usize, length: usize) -> Result<Reservation, UploadError> {
        let Shared { capacity, env, .. } = self.shared;
        if let Some(reservation) = capacity.uploads.try_reserve(bytes, length) {
            return Ok(reservation);
        }

        let _window = match self.window {
            0 => None,
            window => {
                Some(capacity.ledger.try_charge(Use::UnreadBody, window).ok_or_else(|| busy(self.shared))?)
            }
        };
        let timeout = self.deadline.saturating_sub(env.clock.monotonic()).min(RESERVE_TIMEOUT);
        capacity.uploads.reserve(bytes, length, env, timeout).await.ok_or_else(|| busy(self.shared))
    }

    /// Returns the next frame that the caller must add to `bytes`. Chunks before it may have been added already.
    async fn next_frame(
        &self,
        incoming: &mut Incoming,
        bytes: &mut BytesMut,
        rate: &mut RateCheck,
        claim: &mut Claim,
    ) -> Result<Option<Frame<Bytes>>, UploadError> {
        // Most bodies come with their head: no timer for those.
        let frame = match incoming.frame().now_or_never() {
            Some(frame) => frame,
            None => boxed(|| self.wait_for_frame(incoming, bytes, rate, claim)).await?,
        };

        let frame = frame.transpose();
        let frame = frame.map_err(|error| UploadError::Broken(error.to_string().into()))?;
        let length = frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        record_progress(rate, claim, length);
        Ok(frame)
    }

    async fn wait_for_frame(
        &self,
        incoming: &mut Incoming,
        bytes: &mut BytesMut,
        rate: &mut RateCheck,
        claim: &mut Claim,
    ) -> Result<Option<hyper::Result<Frame<Bytes>>>, UploadError> {
        let Shared { env, settings, .. } = self.shared;

        let is_chunked = self.window == 0 && incoming.size_hint().upper().is_none();
        // The first wait starts the window of the rate, in which these chunks must count.
        if is_chunked && !rate.deadline.is_zero() {
            let start = env.clock.monotonic();
            let before = bytes.len();
            let next = copy_run(incoming, bytes, claim.bytes).await;

            let copied = bytes.len() - before;
            self.payer.charge_upload(&*env.clock, copied);
            record_progress(rate, claim, copied);
            rate.waited += env.clock.monotonic().saturating_sub(start);
            if let Poll::Ready(frame) = next {
                return Ok(frame);
            }
        }

        loop {
            let now = env.clock.monotonic();
            if now >= rate.deadline {
                if !rate.deadline.is_zero() && rate.bytes < PACE {
                    return Err(UploadError::Stalled);
                }
                rate.deadline = now + settings.client_timeout;
                rate.bytes = 0;
            }

            if std::mem::take(&mut rate.has_progress) && now >= rate.next_renewal {
                boxed(|| self.renew_stream()).await;
                rate.next_renewal = env.clock.monotonic() + keep_alive::INTERVAL;
            }

            let next = env.timeout_at(rate.deadline, incoming.frame());
            let frame = match self.reclamation(claim) {
                Some(reclaimed) => {
                    reclaimed.run_until_cancelled(next).await.ok_or_else(|| busy(self.shared))?
                }
                None => next.await,
            };
            rate.waited += env.clock.monotonic().saturating_sub(now);
            if let Some(frame) = frame {
                return Ok(frame);
            }
        }
    }

    /// An upload outlives a credential that is revoked meanwhile, but must not use it.
    async fn renew_stream(&self) {
        let Some(keep_alive) = self.keep_alive else { return };
        let auth = self.shared.auth.as_ref().zip(self.grant);
        if auth.is_none_or(|(auth, grant)| auth.check(grant).is_ok()) {
            keep_alive.renew(self.shared).await;
        }
    }

    /// The token that is cancelled if the client is too slow to keep its reservation. `None` if it has nothing to lose.
    fn reclamation<'c>(&self, claim: &'c mut Claim) -> Option<&'c CancellationToken> {
        let capacity = &self.shared.capacity;
        if claim.reservation.is_none() || !capacity.ledger.is_limited() {
            return None;
        }
        let (_, reclaimed) = claim.watch.get_or_insert_with(|| {
            let reclaimed = CancellationToken::new();
            let token = reclaimed.clone();
            (capacity.uploads.watch(claim.bytes, move || token.cancel()), reclaimed)
        });
        Some(reclaimed)
    }
}

/// Copies a run of the HTTP/1 chunks that have arrived into `bytes`, as far as its capacity and `claimed` allow.
///
/// Returns what follows them if that has been taken from `incoming`: a chunk without room, a trailer, an error or the end.
async fn copy_run(
    incoming: &mut Incoming,
    bytes: &mut BytesMut,
    claimed: usize,
) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
    let room = bytes.capacity().min(claimed);
    let end = bytes.len() + RUN_BYTES;
    for _ in 0..RUN_CHUNKS {
        repoll::request().await;
        let Some(frame) = incoming.frame().now_or_never() else { break };

        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        let Some(data) = data.filter(|data| bytes.len() + data.len() <= room) else {
            return Poll::Ready(frame);
        };

        bytes.extend_from_slice(data);
        if bytes.len() >= end {
            break;
        }
    }
    Poll::Pending
}

#[inline]
fn record_progress(rate: &mut RateCheck, claim: &mut Claim, length: usize) {
    rate.bytes += length;
    rate.has_progress |= length > 0;
    if let Some((watch, _)) = &mut claim.watch {
        watch.progress(length);
    }
}

/// The bytes in a buffer of about their size: they may stay in memory long after the request.
fn fitted(bytes: BytesMut) -> Bytes {
    match bytes.len() < bytes.capacity() / 2 {
        true => Bytes::copy_from_slice(&bytes),
        false => bytes.freeze(),
    }
}

pub(crate) fn busy(shared: &Shared) -> UploadError {
    count(&shared.counters.refused_uploads);
    UploadError::Busy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_body_keeps_no_large_buffer() {
        for (length, room) in [(0, 4096), (50, 4096), (2000, 4096), (3000, 4096), (5000, 5000)] {
            let mut bytes = BytesMut::with_capacity(room);
            bytes.resize(length, b'x');
            let kept = fitted(bytes);
            assert_eq!(kept, vec![b'x'; length]);
            let room = kept.try_into_mut().map_or(0, |bytes| bytes.capacity());
            assert!(room <= 2 * length, "{room} for {length}");
        }
    }
}
