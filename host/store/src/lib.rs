//! The shared store: write-ahead logs (WALs), data objects, recovery and caches on top of an object store.
//!
//! All records live here, so transferring a stream moves no data. This crate is independent of HTTP and the
//! metadata log. Checkpoints and record `meta` are opaque to it.
//!
//! - `store`: opening and probing a store, its identity, and the set of stores that a process uses
//! - `layout`: every object key
//! - `backend`: what depends on the type of store, and file stores
//! - `bucket`, `redact`: the clients of S3, Azure and Google Cloud Storage, and credentials in URLs
//! - `postgres`: a table in PostgreSQL as an object store
//! - `request`: creates, reads, listings and deletes, with their timeouts and retries
//! - `error`: why a request failed, and the remedy
//! - `metrics`: counters, and whether the store is failing, full or slow
//! - `format`: headers, checksums and versions of stored objects
//! - `wal`, `recover`: a session's WAL, its seal and its replay
//! - `object`: stream-major data objects
//! - `tail`, `cache`: in-memory bytes
//! - `memory`: the size of each cache and queue
//! - `collect`: deletes unused objects

#![warn(unreachable_pub)]

mod backend;
mod bucket;
pub mod cache;
pub mod collect;
mod error;
mod format;
pub mod layout;
mod memory;
mod metrics;
pub mod object;
mod postgres;
pub mod recover;
pub mod redact;
mod request;
pub mod store;
pub mod tail;
pub mod testing;
pub mod wal;

pub use backend::database::{Database, Server, Sharing, server_changed};
pub use format::checksum::crc32c_append;
pub use memory::MemoryBudget;
pub use memory::budget::Budget;
pub use metrics::counters::{CounterSnapshot, Counters};
pub use metrics::health::{StoreCondition, time_write};
pub use metrics::stats::RequestStats;
pub use postgres::fuzz::{connection_string as fuzz_postgres_url, password_file as fuzz_password_file};
pub use postgres::{is_url as is_postgres_url, url_of_keywords as postgres_url_of_keywords};
pub use request::listing::Listing;
pub use store::generation::Generation;
pub use store::id_object::{IdObject, resembles_id};
pub use store::pairing::Pairing;
pub use store::pinned::Pinned;
pub use store::set::{StoreOpener, Stores};
pub use store::{Kind, Store, StoreError};
pub use wal::erase::{CutError, cut_wal, is_wal_erased};
pub use wal::pacer::Pacer;
pub use wal::writer::{is_wal_idle, look_for_seal, wal_started};
pub use wal::{Permit, Record, Sink, Ticket, Wal, WalError, WalSettings};
