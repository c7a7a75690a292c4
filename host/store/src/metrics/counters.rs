//! Store request counters, cumulative since process start.

headwater_node_env::counters! {
    /// Counters of a store.
    Counters, CounterSnapshot {
        /// Put requests sent to the store, including retries.
        puts,
        /// Bytes sent to the store in put requests.
        put_bytes,
        /// Get requests sent to the store, including retries.
        gets,
        /// Bytes read from the store.
        get_bytes,
        /// Listings requested from the store.
        lists,
        /// Objects deleted from the store.
        deletes,
        /// Store requests retried after a transient failure or a stall.
        retries,
        /// Conditional puts that conflicted with their own earlier attempt, whose response was lost.
        lost_answers,
        /// Milliseconds that store requests waited because of Retry-After.
        held_ms,
        /// Store requests denied because of expired credentials or missing permissions.
        denied,
        /// Garbage collection requests deferred because other store requests were failing.
        deletes_put_off,
    }
}
