//! The streams of one session.

pub use headwater_node_stream::{
    Append, Appended, Body, Busy, CounterSnapshot, Counters, Create, Created, DurableEnd, ForkFrom,
    HandedOver, Info, InvalidBody, Lease, Log, NOWHERE, Options, Producer, Read, ReadFrom, RecoverError,
    Recovery, Start, StreamError, StreamLoad, Streams, TransferOutcome, has_to_be_placed,
    is_renewed_by_reads, note_reached,
};
#[doc(hidden)]
pub use headwater_node_stream::{
    CountedReader, Flow, FlowKey, HistoryError, LostData, Parts, Selection, Settings, TRAFFIC_WINDOW,
};

/// Request, response and error types of `Streams`.
pub mod api {
    pub use headwater_node_stream::api::{
        Append, Appended, Body, Create, Created, ForkFrom, Info, InvalidBody, NOWHERE, Producer, Read,
        ReadFrom, StreamError,
    };
}

/// Producer state: a stream's idempotent producers and last `Stream-Seq`.
pub mod checkpoint {
    pub use headwater_node_stream::checkpoint::{
        DecodeError, KnownProducer, ProducerState, RecordMeta, Writers,
    };
}

/// A session's two parts in an erasure: it relocates the objects that hold deleted data, and deletes its own copies.
pub mod erase {
    pub use headwater_node_stream::erase::{EraseError, Eraser, ObjectSizes, Progress};
}

/// Helpers for the users of a `Log`.
pub mod log {
    #[doc(hidden)]
    pub use headwater_node_stream::log::unless_no_quorum;
    pub use headwater_node_stream::log::{Log, note_reached, settle};
}

/// Enforces the quotas on bytes and live readers on this node.
pub mod quota {
    pub use headwater_node_stream::quota::{AccountTotals, Accounts, QuotaExceeded, ReaderSlot, Resource};
}

/// Recovers a retired session after a restart or an eviction.
pub mod recover {
    pub use headwater_node_stream::recover::{RecoverError, Recovery};

    /// Applies the replay rules of recovery outside a node, for backups and verification.
    #[doc(hidden)]
    pub mod offline {
        pub use headwater_node_stream::recover::offline::{TailReplay, WalTail};
    }
}

/// Copies live data out of sparse objects so that they can be deleted.
pub mod relocate {
    pub use headwater_node_stream::relocate::{Lost, LostObjects};
}

/// Append admission: validates an append and assigns its position.
pub mod tail {
    pub use headwater_node_stream::tail::{Admission, Admitted, Tail, may_be_early};
}
