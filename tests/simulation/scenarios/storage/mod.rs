//! What nodes ask of the store and of their disks, and how they handle faults of either.

mod ageing;
mod background_requests;
mod database_failover;
mod large_appends;
mod metadata_disk;
mod removed_wal;
mod storage_class;
mod store_faults;
mod stragglers;
mod wal;
