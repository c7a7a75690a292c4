//! Gives the format of the log to the lines that bypass it, such as the cause of an exit.

use super::config_file::InvalidFile;
use serde_json::Value;
use std::ffi::OsString;
use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

const FLAG: &str = "--log-format";

/// Makes errors and warnings JSON, if `arguments` run a node with that format. Returns whether they do.
///
/// `arguments` have been completed from the configuration file, unless that has failed with `error`. They are not
/// parsed with clap, because its errors need the format too.
pub(crate) fn select(arguments: &[OsString], error: Option<&anyhow::Error>) -> bool {
    if arguments.get(1).is_none_or(|command| command != "serve") {
        return false;
    }

    let from_variable = || std::env::var("HEADWATER_LOG_FORMAT").ok();
    let from_file = || error?.downcast_ref::<InvalidFile>()?.log_format.clone();
    let format = from_flag(arguments).or_else(from_variable).or_else(from_file);

    let is_json = format.as_deref() == Some("json");
    if is_json {
        headwater_node_env::stderr::set_format(json_line);
    }
    is_json
}

fn from_flag(arguments: &[OsString]) -> Option<String> {
    let mut arguments = arguments.iter().map(|argument| argument.to_string_lossy());
    while let Some(argument) = arguments.next() {
        match argument.split_once('=') {
            Some((FLAG, value)) => return Some(value.to_owned()),
            None if argument == FLAG => return arguments.next().map(String::from),
            _ => {}
        }
    }
    None
}

/// A line with the keys of the log's own.
fn json_line(level: Level, message: &str) -> String {
    let mut timestamp = String::new();
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));

    let message = Value::from(message);
    format!(r#"{{"timestamp":"{timestamp}","level":"{level}","message":{message},"target":"headwater"}}"#)
        + "\n"
}
