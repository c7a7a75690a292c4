//! Configuring, rehearsing and rolling back a policy, and placing released streams.

mod deploy;
mod difference;
mod explain;
mod failing_closed;
mod forwarding;
mod hostile;
mod lifts;
mod load;
mod mistakes;
mod node_changes;
mod outages;
mod placing;
mod preview;
mod probation;
mod random_rules;
mod rehearsal;
mod revivals;
mod rollback;
mod routes;
mod routing;
mod rule_errors;
mod settings;
mod shadow;
mod stale_changes;
mod swap;
