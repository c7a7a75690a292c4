//! `-n` and `--since` of `headwater read` and `headwater tail`.

use clap::Args;
use headwater_client::{History, NOW};
use headwater_node_admin_api::values::duration;
use headwater_node_env::Env;
use headwater_node_protocol::time;
use std::time::Duration;

/// The flags that replace `--offset`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HistoryArgs {
    /// Start with the last N messages of a JSON stream, or lines of a text stream.
    #[arg(short = 'n', long, value_name = "N", conflicts_with = "offset")]
    last: Option<u64>,
    /// Start this long ago by the local clock, for example 10m, or at a time, for example 2030-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", conflicts_with = "offset", value_parser = parse_since)]
    since: Option<Since>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Since {
    Ago(Duration),
    /// In Unix milliseconds.
    At(u64),
}

/// Where a command begins to read.
pub(crate) enum Start {
    Offset(String),
    History(History),
}

impl HistoryArgs {
    /// The start that the flags select, or else `offset`.
    pub(crate) fn start(self, offset: String, env: &Env) -> Start {
        let since = self.since.map(|since| match since {
            Since::Ago(age) => env.now_ms().saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX)),
            Since::At(ms) => ms,
        });
        match (self.last, since.map(time::format)) {
            (None, None) => Start::Offset(offset),
            (Some(0), _) => Start::Offset(NOW.to_owned()),
            (Some(count), None) => Start::History(History::last(count)),
            (None, Some(time)) => Start::History(History::since(time)),
            (Some(count), Some(time)) => Start::History(History::since(time).at_most(count)),
        }
    }
}

fn parse_since(text: &str) -> Result<Since, String> {
    let since = time::parse(text).map(Since::At).or_else(|| duration(text).ok().map(Since::Ago));
    since.ok_or_else(|| {
        "expected a duration such as 10m, or a time with a zone such as 2030-01-31T12:00:00Z".into()
    })
}
