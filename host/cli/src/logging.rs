//! Where log lines go: stderr, filtered by `HEADWATER_LOG`, as text or as JSON. Never stdout, which
//! is for data.

use headwater_node_server::config::LogFormat;
use std::io::IsTerminal;
use tracing_subscriber::EnvFilter;

/// Installs the log of a node. `HEADWATER_LOG` has the syntax of `tracing_subscriber::EnvFilter`.
pub fn init(format: LogFormat) {
    let requested = std::env::var_os("HEADWATER_LOG").and_then(|filter| {
        EnvFilter::builder()
            .parse(expand_targets(&filter.to_string_lossy()))
            .inspect_err(|error| eprintln!("headwater: ignoring invalid HEADWATER_LOG: {error}"))
            .ok()
    });
    let filter = requested.unwrap_or_else(|| EnvFilter::new("info,openraft=error,object_store=warn"));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    // A second installation (tests in one process) is not worth an error.
    let _ = match format {
        LogFormat::Text => builder.with_target(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
}

/// Maps the public `headwater_node::*` paths to the crates that emit the events.
fn expand_targets(filter: &str) -> String {
    filter
        .replace("headwater_node::node", "headwater_node_server")
        .replace("headwater_node::", "headwater_node_")
}
