//! Stream counters.

headwater_env::counters! {
    /// Counters of the streams of one session.
    Counters, CounterSnapshot {
        /// Appends that were logged and acknowledged.
        appends,
        /// Bytes appended.
        append_bytes,
        /// Appends that repeated an earlier one.
        duplicates,
        /// Out-of-order producer appends that waited for their predecessors.
        early,
        /// Appends rejected because of the stream's state.
        refused,
        /// Appends that timed out waiting for memory.
        backpressure,
        /// Reads.
        reads,
        /// Reads that needed bytes from data objects.
        object_reads,
        /// Slow reads that fell back to data objects after their bytes were evicted.
        reads_overtaken,
        /// Waits of live readers.
        follows,
        /// Streams registered.
        creates,
        /// Data objects written for the initial content of streams.
        create_objects,
        /// Streams registered as forks.
        forks,
        /// Forks that waited for their source to commit up to the fork point.
        fork_commits,
        /// Streams deleted.
        deletes,
        /// Streams found expired on access.
        expirations,
        /// Expirations cancelled by a concurrent use.
        expirations_undone,
        /// Expired streams deleted by the background sweep.
        swept,
        /// Sweep deletions rejected because of a concurrent change.
        sweeps_refused,
        /// Times that a stream was trimmed to its limits.
        trims,
        /// Placements requested by this node, for any target.
        places,
        /// Placements of streams that were already placed.
        places_redundant,
        /// Streams opened.
        opens,
        /// Streams released after the idle timeout.
        idle_closes,
        /// Streams released to stay within the open stream limit.
        room_closes,
        /// Streams released for any reason.
        closes,
        /// Releases that were rejected.
        closes_rejected,
        /// Commits applied.
        commits,
        /// Runs committed.
        commit_runs,
        /// Data objects written by commits.
        commit_objects,
        /// Partially rejected commits.
        commits_refused,
        /// Compactions applied.
        compactions,
        /// Runs merged by compaction.
        compacted_runs,
        /// Runs and checkpoints copied out of sparse objects.
        relocated,
        /// Orphan objects of this session that were deleted.
        leftovers_deleted,
        /// Freshness proofs requested from the store.
        proofs,
        /// Read barriers requested.
        barriers,
        /// Sessions fully recovered.
        recoveries,
        /// Recovery batches proposed.
        recovery_parts,
        /// Streams released by recovery.
        recovered_streams,
        /// Uncommitted bytes recovered.
        recovered_bytes,
        /// Streams released with a gap or without their producer state.
        damaged_streams,
        /// WAL records for unknown streams or epochs, which show that acknowledged metadata was lost.
        unknown_records,
        /// Streams that ended because the session did.
        fenced,
    }
}
