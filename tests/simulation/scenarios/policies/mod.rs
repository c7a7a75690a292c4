//! Configuring, rehearsing and rolling back a policy, and placing released streams.

mod outages;
mod probation;
mod rehearsal;
mod revivals;
mod routes;
mod settings;
