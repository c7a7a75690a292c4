//! Computes stream expiry from the last touch. Pure.
//!
//! Only the owner touches a stream. A stream that is not open expires by the last touch in the metadata, and
//! is deleted by id and epoch so that a delayed command is harmless.

use headwater_node_metadata::{Command, Expiry, Retention, Stream, View};

/// The expiry time in Unix milliseconds.
pub(crate) fn expires_ms(expiry: Expiry, touched_ms: u64) -> Option<u64> {
    match expiry {
        Expiry::Never => None,
        Expiry::Ttl(seconds) => Some(touched_ms.saturating_add(seconds.saturating_mul(1000))),
        Expiry::At(at) => Some(at),
    }
}

/// The expiry time of a stream that is not open. A damaged stream does not expire while it awaits an
/// operator.
pub(crate) fn released_expires_ms(stream: &Stream) -> Option<u64> {
    expires_ms(stream.expiry, recorded_touch(stream)).filter(|_| !stream.damaged)
}

/// The command that deletes a stream that is not open, and has expired by this record of it.
pub(crate) fn expire_released_command(view: &View, stream: &Stream) -> Command {
    view.expire_command(stream.id, stream.epoch, stream.expiry, recorded_touch(stream))
}

/// Whether the expiry time has passed.
pub(crate) fn has_expired(expiry: Expiry, touched_ms: u64, now_ms: u64) -> bool {
    expires_ms(expiry, touched_ms).is_some_and(|at| now_ms >= at)
}

/// Whether reads renew the TTL, in which case only the owner may serve them.
pub fn is_renewed_by_reads(expiry: Expiry) -> bool {
    matches!(expiry, Expiry::Ttl(_))
}

/// Whether expiry or retention depends on recorded timestamps, which other nodes evaluate.
pub(crate) fn needs_cluster_time(expiry: Expiry, retention: Retention) -> bool {
    is_renewed_by_reads(expiry) || retention.age.is_some()
}

/// The last touch recorded in the metadata.
pub(crate) fn recorded_touch(stream: &Stream) -> u64 {
    stream.touched_ms.max(stream.created_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_expire_on_time() {
        assert!(!has_expired(Expiry::Never, 0, u64::MAX));
        for (expiry, last_good) in [(Expiry::Ttl(5), 5_999), (Expiry::At(70), 69), (Expiry::Ttl(0), 999)] {
            assert!(!has_expired(expiry, 1_000, last_good), "{expiry:?}");
            assert!(has_expired(expiry, 1_000, last_good + 1), "{expiry:?}");
        }
        assert!(!has_expired(Expiry::Ttl(u64::MAX), 1_000, u64::MAX - 1), "no overflow");
    }
}
