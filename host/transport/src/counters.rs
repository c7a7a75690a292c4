//! Transport counters. They are exported with the Raft counters, as `headwater_raft_*` metrics.

headwater_node_env::counters! {
    /// Counters of one transport.
    Counters, CounterSnapshot {
        /// Connection attempts.
        connects,
        /// Outgoing requests that got no response.
        failures,
        /// Incoming requests that failed authentication.
        refusals,
        /// Incoming connections closed by the authentication timeout.
        auth_timeouts,
        /// New or changed entries in the address book.
        addresses_learned,
        /// All authenticated incoming requests.
        requests,
        /// Incoming node RPCs and forwarded requests.
        requests_forwarded,
    }
}
