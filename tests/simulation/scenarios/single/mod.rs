//! A single node in a container that is replaced: `--single` and `--auto-restore`.

mod auto_restore;
mod failed_starts;
mod lost_objects;
mod scale_to_zero;
mod standby;
mod started;
mod unloaded_policy;
mod volume;
