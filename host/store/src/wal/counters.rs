//! WAL counters.

headwater_env::counters! {
    /// Counters of a write-ahead log.
    WalCounters, WalCounterSnapshot {
        /// Objects that were acknowledged.
        objects,
        /// Records acknowledged. Divide by `objects` for the mean group size.
        records,
        /// Bytes of the records.
        bytes,
        /// The largest group.
        largest_group,
        /// Uploads started while others were in flight.
        overlapping,
        /// Peak number of uploads in flight.
        in_flight_max,
        /// Objects written only as freshness proofs.
        empty,
        /// Successful freshness proofs.
        proofs,
        /// Records rejected because the WAL had ended.
        refused,
    }
}
