//! Configures logging to stderr, as text or JSON, filtered by `HEADWATER_LOG`.

use headwater_node_server::config::LogFormat;
use std::io::{self, IsTerminal, Write};
use tracing_subscriber::EnvFilter;

/// Two modules of openraft log the errors that they also return, such as a call during shutdown.
const DEFAULT_FILTER: &str = "info,openraft=error,openraft::raft::raft_inner=off,openraft::raft::api::management=off,object_store=warn";

/// Installs the log of a node. `HEADWATER_LOG` has the syntax of `tracing_subscriber::EnvFilter`.
pub fn init(format: LogFormat) {
    let requested = std::env::var_os("HEADWATER_LOG").and_then(|filter| {
        EnvFilter::builder()
            .parse(expand_targets(&filter.to_string_lossy()))
            .inspect_err(|error| crate::output::warning(&format!("ignoring invalid HEADWATER_LOG: {error}")))
            .ok()
    });
    let filter = requested.unwrap_or_else(|| EnvFilter::new(DEFAULT_FILTER));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| LogWriter)
        .with_ansi(std::io::stderr().is_terminal());
    // A second installation (tests in one process) is not worth an error.
    let _ = match format {
        LogFormat::Text => builder.with_target(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
}

/// Receives one whole event per write. Never fails, because the subscriber reports errors with `eprintln!`.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        headwater_env::stderr::write(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Log targets of released versions and their current names, applied in order.
const TARGET_ALIASES: &[(&str, &str)] = &[
    ("headwater_node::node", "headwater_node_server"),
    ("headwater_node::", "headwater_node_"),
    ("_http::horizon", "_peer::watermark"),
    ("_server::patience", "_server::store_probe"),
    ("_server::routing", "_server::policy_sync"),
    ("_server::belong", "_server::bootstrap"),
    ("_server::bootstrap", "_server::start::bootstrap"),
    ("_server::startup", "_server::start::stages"),
    ("_server::resume", "_server::start::resume"),
    ("_server::standby", "_server::start::standby"),
    ("_server::auto_restore", "_server::start::peer_address"),
    ("_admin::change", "_admin::resources"),
    ("_admin::policies", "_admin::resources::policies"),
    ("_admin::shadow", "_admin::resources::shadow"),
    ("_http::follow", "_http::handlers::follow"),
    ("_http::relayed_events", "_http::route::forward_sse"),
    ("_http::listener", "_http::conn::listener"),
    ("_http::connection", "_http::conn::connection"),
    ("_control::guard", "_control::rollback"),
    ("_control::upkeep", "_control::maintenance"),
    ("_control::collect", "_control::gc"),
    ("_stream::commit", "_stream::write::commit"),
    ("_stream::close", "_stream::lifecycle::release"),
    ("_stream::owner", "_stream::lifecycle::acquire"),
    ("_stream::fork", "_stream::lifecycle::fork"),
    ("_stream::create", "_stream::lifecycle::create"),
    ("_stream::delete", "_stream::lifecycle::delete"),
    ("_stream::recover", "_stream::lifecycle::recover"),
    ("_stream::sweep", "_stream::maintenance::sweep"),
    ("_stream::trim", "_stream::maintenance::trim"),
    ("_stream::compact", "_stream::maintenance::compact"),
    ("_stream::relocate", "_stream::maintenance::relocate"),
    ("headwater_store::versioning", "headwater_store::store::versioning"),
    ("_policy::code::kept", "_policy::code::cache"),
    ("_raft::agreement", "_raft::consistency"),
];

fn expand_targets(filter: &str) -> String {
    TARGET_ALIASES.iter().fold(filter.to_owned(), |filter, (alias, target)| filter.replace(alias, target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_targets_select_the_current_modules() {
        for (released, current) in [
            ("info,headwater_node=debug", "info,headwater_node=debug"),
            ("headwater_node::http=debug", "headwater_node_http=debug"),
            ("headwater_node::node::belong=off", "headwater_node_server::start::bootstrap=off"),
            ("headwater_node::stream::commit", "headwater_node_stream::write::commit"),
            ("headwater_store::versioning=off", "headwater_store::store::versioning=off"),
        ] {
            assert_eq!(expand_targets(released), current);
            assert_eq!(expand_targets(current), current);
        }
    }
}
