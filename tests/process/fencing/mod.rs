//! Stream ownership: sessions and failover.

mod database_failover;
mod faults;
mod no_quorum;
mod registration;
mod supervision;
mod twins;
mod wal_store;
mod wrong_store;
