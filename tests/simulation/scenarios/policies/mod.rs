//! Configuring, rehearsing and rolling back a policy, and placing released streams.

mod deploy;
mod difference;
mod explain;
mod forwarding;
mod hostile;
mod load;
mod mistakes;
mod node_changes;
mod outages;
mod placing;
mod preview;
mod probation;
mod rehearsal;
mod revivals;
mod rollback;
mod routes;
mod routing;
mod settings;
mod shadow;
mod swap;
