//! Raft counters. The field names are exported as metric names.

headwater_env::counters! {
    /// Counters of one raft member.
    Counters, CounterSnapshot {
        /// Entries that this process proposed (repeats not counted).
        entries_proposed,
        /// Commands in them.
        commands_proposed,
        /// Entries retried with the same sequence number.
        repeats,
        /// Entries forwarded to the leader.
        forwards_sent,
        /// Forwarded entries received from followers.
        forwards_served,
        /// Read barriers requested.
        barriers,
        /// Read index requests sent for read barriers.
        barrier_rounds,
        /// Entries applied to the state.
        entries_applied,
        /// Flushes of the log.
        log_flushes,
        /// Entries written by them.
        log_entries,
        /// Batches written to the log, each ended by a flush.
        log_batches,
        /// Microseconds that these took, waiting for the disk included.
        log_batch_micros,
        /// Batches among them that took a fifth of a second or more.
        log_batches_slow,
        /// Purges of the log.
        log_purges,
        /// Snapshots built.
        snapshots_built,
        /// Bytes of them.
        snapshot_bytes_built,
        /// Entries applied whose policy ran on a different engine in the cluster.
        foreign_engine_entries,
        /// Microseconds spent applying entries that call a policy.
        placing_micros,
        /// Snapshots triggered by slow placements or a policy change.
        snapshots_for_policies,
        /// Consistency checks run.
        state_comparisons,
        /// Consistency checks that found a new difference.
        state_differences,
        /// States fetched from peers.
        states_taken,
        /// Snapshots rejected because they differed from the majority.
        states_refused,
        /// Times that this member, as leader, had placement reset because no majority agreed on it.
        placement_resets,
        /// Results that no peer confirmed before the timeout.
        answers_unconfirmed,
        /// Snapshots installed from the leader.
        snapshots_installed,
        /// Snapshots sent to a member.
        snapshots_sent,
        /// Chunks of them.
        snapshot_chunks_sent,
        /// Chunks of snapshots received.
        snapshot_chunks_received,
        /// Connections made to peers.
        peer_connects,
        /// Requests to peers that failed.
        peer_failures,
        /// Peer requests rejected (wrong cluster, secret or version).
        peer_refusals,
        /// Peer connections closed because they did not authenticate.
        strangers,
        /// Times that this node's wall clock was found to differ from the others'.
        clocks_wrong,
        /// Processes found alive though a later one of their node, or of their data directory, exists.
        duplicates,
        /// Addresses of peers learned.
        addresses_learned,
        /// Changes of the membership that this member made as leader.
        membership_changes,
        /// Session heartbeats accepted as leader.
        heartbeats_answered,
        /// Session heartbeats rejected.
        heartbeats_refused,
        /// Lease renewals.
        leases_renewed,
        /// Leader ticks ignored because they were late.
        ticks_late,
        /// Leader ticks ignored because no quorum had confirmed the leader within a lease.
        ticks_unconfirmed,
        /// Evictions proposed for missed heartbeats.
        evictions_proposed,
        /// Client requests forwarded between nodes.
        requests_forwarded,
    }
}
