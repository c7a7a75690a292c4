//! Stream counters.

headwater_node_env::counters! {
    /// Counters of the streams of one session.
    Counters, CounterSnapshot {
        /// Appends that were written to the WAL and acknowledged.
        appends,
        /// Bytes of acknowledged appends.
        append_bytes,
        /// Producer appends that repeated an earlier one and were not stored again.
        duplicates,
        /// Out-of-order producer appends that waited for their predecessors.
        early,
        /// Appends rejected because of the stream's state.
        refused,
        /// Appends that timed out waiting for memory.
        backpressure,
        /// Reads of stream data on this node.
        reads,
        /// Reads that needed bytes from data objects.
        object_reads,
        /// Slow reads that fell back to data objects after their bytes were evicted.
        reads_overtaken,
        /// Requests of live readers for the next data of a stream.
        follows,
        /// Streams created.
        creates,
        /// Data objects written for the initial content of streams.
        create_objects,
        /// Streams created as forks.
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
        /// Deletions of expired streams that were rejected because of a concurrent change.
        sweeps_refused,
        /// Times that a stream was trimmed to its retention limits.
        trims,
        /// Placements that this node requested, whichever node was chosen.
        places,
        /// Placements of streams that were already placed.
        places_redundant,
        /// Streams that this node opened as their owner.
        opens,
        /// Streams released after the idle timeout.
        idle_closes,
        /// Streams released to stay within the open stream limit.
        room_closes,
        /// Streams whose ownership this node released, for any reason.
        closes,
        /// Ownership releases that the metadata rejected.
        closes_rejected,
        /// Commits applied. A commit moves data from the WAL to data objects.
        commits,
        /// Runs committed. A run is a contiguous range of one stream in a data object.
        commit_runs,
        /// Data objects written by commits.
        commit_objects,
        /// Commits that the metadata rejected for some of their streams.
        commits_refused,
        /// Compactions applied. A compaction merges the small runs of a stream.
        compactions,
        /// Runs merged by compaction.
        compacted_runs,
        /// Runs and checkpoints copied out of mostly unused data objects.
        relocated,
        /// Orphan objects of this session that were deleted.
        leftovers_deleted,
        /// Checks with the store that this node's WAL is still unsealed, made to serve without a lease.
        proofs,
        /// Read barriers that stream operations requested, to see the latest metadata.
        barriers,
        /// Ended sessions whose WAL this node replayed completely.
        recoveries,
        /// Batches of streams proposed during WAL recovery.
        recovery_parts,
        /// Streams released by WAL recovery.
        recovered_streams,
        /// Uncommitted bytes recovered from the WALs of ended sessions.
        recovered_bytes,
        /// Streams found with a gap, without their producer state, or with data missing from the store.
        damaged_streams,
        /// WAL records for unknown streams or epochs, which show that acknowledged metadata was lost.
        unknown_records,
        /// Open streams that this node lost because its session ended.
        fenced,
    }
}
