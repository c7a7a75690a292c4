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
            .parse(filter.to_string_lossy())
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
        headwater_node_env::stderr::write(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
