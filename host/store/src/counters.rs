//! Store request counters, cumulative since process start.

headwater_env::counters! {
    /// Counters of a store.
    Counters, CounterSnapshot {
        /// Create requests, including retries.
        puts,
        /// Bytes sent in create requests.
        put_bytes,
        /// Read requests, including retries.
        gets,
        /// Bytes read.
        get_bytes,
        /// Listings.
        lists,
        /// Objects that were deleted.
        deletes,
        /// Retries after transient failures.
        retries,
        /// Creates that got "already exists" because an earlier attempt had succeeded.
        lost_answers,
        /// Milliseconds that requests waited for `Retry-After`.
        held_ms,
        /// Requests denied because of expired credentials or missing permissions.
        denied,
        /// Garbage deletions deferred because foreground requests were failing.
        deletes_put_off,
    }
}
