//! What the streams of a session did, counted.

headwater_env::counters! {
    /// Counters of the streams of one session.
    Counters, CounterSnapshot {
        /// Appends that were logged and acknowledged.
        appends,
        /// Bytes of them.
        append_bytes,
        /// Appends that repeated an earlier one.
        duplicates,
        /// Appends of producers that came before others of theirs, and waited for those.
        early,
        /// Appends that were refused by the stream's state.
        refused,
        /// Appends that waited in vain for memory.
        backpressure,
        /// Reads.
        reads,
        /// Reads that needed bytes from data objects.
        object_reads,
        /// Slow reads from memory whose bytes left it meanwhile: the rest came from objects.
        reads_overtaken,
        /// Waits of live readers.
        follows,
        /// Streams registered.
        creates,
        /// First contents put into an object before their stream was registered.
        create_objects,
        /// Streams registered as forks.
        forks,
        /// Forks that waited until their source was committed up to where they begin.
        fork_commits,
        /// Streams deleted.
        deletes,
        /// Streams found to be over on access.
        expirations,
        /// Such streams that went on, since they were used meanwhile.
        expirations_undone,
        /// Streams that nobody asked for and that were deleted because they were over.
        swept,
        /// Such deletes that were refused: somebody was faster.
        sweeps_refused,
        /// Times that a stream was trimmed to its limits.
        trims,
        /// Streams that this node had placed, here or elsewhere.
        places,
        /// Placements that came second: the stream had been placed meanwhile.
        places_redundant,
        /// Streams opened.
        opens,
        /// Streams closed because nobody asked for them.
        idle_closes,
        /// Streams closed to make room for others.
        room_closes,
        /// Streams closed in all.
        closes,
        /// Closes that were rejected: the stream went on.
        closes_rejected,
        /// Commits applied.
        commits,
        /// Runs in them.
        commit_runs,
        /// Data objects written for them.
        commit_objects,
        /// Commits of which a part was refused.
        commits_refused,
        /// Times that small runs were joined.
        compactions,
        /// Runs that were joined.
        compacted_runs,
        /// Runs and checkpoints copied out of objects that few streams needed any more.
        relocated,
        /// Objects of this session that nothing referred to and that were deleted.
        leftovers_deleted,
        /// Proofs of freshness asked of the store.
        proofs,
        /// Read barriers asked for.
        barriers,
        /// Sessions recovered, the last part included.
        recoveries,
        /// Parts of recoveries.
        recovery_parts,
        /// Streams let go by them.
        recovered_streams,
        /// Bytes found past committed ends.
        recovered_bytes,
        /// Streams let go with a gap, or without what was known of their writers.
        damaged_streams,
        /// Records found of streams that the metadata never had open so: it has lost what it acknowledged.
        unknown_records,
        /// Streams that ended because the session did.
        fenced,
    }
}
