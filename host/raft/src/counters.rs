//! Raft counters. The field names are exported as metric names.

headwater_node_env::counters! {
    /// Counters of one Raft member.
    Counters, CounterSnapshot {
        /// Raft log entries that this node proposed, excluding retries.
        entries_proposed,
        /// Metadata commands in the entries that this node proposed.
        commands_proposed,
        /// Proposed entries that were retried with the same sequence number.
        repeats,
        /// Proposed entries that this node forwarded to the leader.
        forwards_sent,
        /// Proposed entries that this node received from followers.
        forwards_served,
        /// Read barriers requested. Each waits until this node has applied all committed entries.
        barriers,
        /// Read index requests sent for read barriers.
        barrier_rounds,
        /// Raft log entries applied to the metadata.
        entries_applied,
        /// Flushes of the Raft log to disk.
        log_flushes,
        /// Entries written to the Raft log.
        log_entries,
        /// Batches written to the Raft log, each ended by a flush.
        log_batches,
        /// Microseconds spent writing and flushing Raft log batches.
        log_batch_micros,
        /// Raft log batches that took 200 ms or more to write and flush.
        log_batches_slow,
        /// Times that entries covered by a snapshot were deleted from the Raft log.
        log_purges,
        /// Metadata snapshots built.
        snapshots_built,
        /// Bytes of the metadata snapshots built.
        snapshot_bytes_built,
        /// Entries applied here whose policy call was defined by a different WebAssembly engine than this node's.
        foreign_engine_entries,
        /// Microseconds spent applying entries that call a policy.
        placing_micros,
        /// Snapshots triggered by slow placements or a policy change.
        snapshots_for_policies,
        /// Consistency checks run, which compare the metadata of the replicas.
        state_comparisons,
        /// Consistency checks that found a new difference between replicas.
        state_differences,
        /// Copies of the metadata fetched from peers.
        states_taken,
        /// Snapshots rejected because they differed from the majority.
        states_refused,
        /// Times that this member, as leader, had placement reset because no majority agreed on it.
        placement_resets,
        /// Command outcomes that no peer confirmed before the timeout.
        answers_unconfirmed,
        /// Snapshots installed from the leader.
        snapshots_installed,
        /// Snapshots sent to a member.
        snapshots_sent,
        /// Snapshot chunks sent to members.
        snapshot_chunks_sent,
        /// Snapshot chunks received from the leader.
        snapshot_chunks_received,
        /// Attempts to connect to peers.
        peer_connects,
        /// Requests to peers that failed.
        peer_failures,
        /// Peer requests rejected for a wrong cluster, secret or version.
        peer_refusals,
        /// Peer connections closed because they did not authenticate.
        strangers,
        /// Times that this node's wall clock was found to differ from the others'.
        clocks_wrong,
        /// Processes found alive although a newer process of the same node or data directory exists.
        duplicates,
        /// Addresses of peers learned.
        addresses_learned,
        /// Raft membership changes that this node made as the leader.
        membership_changes,
        /// Session heartbeats that this node accepted as the leader.
        heartbeats_answered,
        /// Session heartbeats that this node rejected.
        heartbeats_refused,
        /// Renewals of the lease under which this node serves reads without contacting the leader.
        leases_renewed,
        /// Eviction checks that the leader skipped because its own timer was late.
        ticks_late,
        /// Eviction checks that the leader skipped because no quorum had confirmed it within a lease.
        ticks_unconfirmed,
        /// Evictions proposed for nodes that missed heartbeats or could not serve.
        evictions_proposed,
        /// Client requests that other nodes forwarded to this node's peer listener.
        requests_forwarded,
    }
}

impl CounterSnapshot {
    /// Adds the events that the transport counts.
    pub(crate) fn plus_transport(mut self, transport: headwater_node_transport::CounterSnapshot) -> Self {
        self.peer_connects += transport.connects;
        self.peer_failures += transport.failures;
        self.peer_refusals += transport.refusals;
        self.strangers += transport.auth_timeouts;
        self.addresses_learned += transport.addresses_learned;
        self.requests_forwarded += transport.requests_forwarded;
        self
    }
}
