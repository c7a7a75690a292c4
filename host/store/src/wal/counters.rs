//! WAL counters.

headwater_node_env::counters! {
    /// Counters of a write-ahead log.
    WalCounters, WalCounterSnapshot {
        /// WAL groups that became durable. Each is one object, or one write to a file WAL.
        objects,
        /// Records that became durable in the WAL.
        records,
        /// Payload bytes that became durable in the WAL.
        bytes,
        /// Largest number of records in one WAL group.
        largest_group,
        /// WAL uploads started while another was in flight.
        overlapping,
        /// Largest number of concurrent WAL uploads.
        in_flight_max,
        /// Empty WAL objects written to check that the WAL is not sealed.
        empty,
        /// Successful checks that the WAL is not sealed.
        proofs,
        /// Records rejected because the WAL had ended.
        refused,
    }
}
