//! Arguments of the stream commands.

use super::history::HistoryArgs;
use super::leftovers::LeftoverArgs;
use super::list::ListArgs;
use super::run::RunArgs;
use crate::address::{locate_stream, split_url};
use crate::credentials::Credentials;
use crate::node_address::{DEFAULT_URL, NodeAddress, any_address};
use clap::{Args, Subcommand, ValueEnum};
use headwater_client::CloseReason;
use headwater_node_admin_api::values::duration;
use headwater_node_env::Env;
use headwater_node_metadata::MAX_CLOSE_AFTER;
use std::path::PathBuf;
use std::time::Duration;

/// The node to connect to.
#[derive(Args, Clone, Debug)]
pub(crate) struct UrlArgs {
    /// URL or HOST:PORT of any node in the cluster.
    #[arg(long, env = "HEADWATER_URL", value_name = "URL", default_value = DEFAULT_URL, value_parser = any_address())]
    pub url: NodeAddress,
    #[command(flatten)]
    pub credentials: Credentials,
}

impl UrlArgs {
    /// Resolves a stream's name or URL to a node and a name.
    pub(crate) fn locate<'a>(&'a self, env: &Env, stream: &'a str) -> anyhow::Result<(&'a str, &'a str)> {
        if split_url(stream).is_none() {
            self.url.check(env)?;
        }
        locate_stream(stream, &self.url)
    }
}

/// Stream commands.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum StreamCommand {
    /// Create a stream. Succeeds if it already exists with the same settings.
    Create {
        /// Stream name, or its full URL.
        name: String,
        /// Content type. `application/json` streams hold JSON messages.
        #[arg(long, value_name = "TYPE", default_value = "application/octet-stream")]
        content_type: String,
        /// Expire the stream after it has been idle for this long, for example 90s or 7d. The default unit is
        /// seconds.
        #[arg(long, value_name = "TIME", conflicts_with = "expires_at", value_parser = parse_ttl)]
        ttl: Option<u64>,
        /// Expire the stream at this time, for example 2030-01-31T12:00:00Z.
        #[arg(long, value_name = "TIME")]
        expires_at: Option<String>,
        /// Close the stream as abandoned after this long without an append or a renewal, for example 30s. Its data
        /// stays. The default unit is seconds.
        #[arg(long, value_name = "TIME", value_parser = parse_close_after)]
        close_after: Option<u64>,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// Append one record from an argument, a file or stdin.
    Append {
        /// Stream name, or its full URL.
        name: String,
        /// Data to append. Defaults to all of stdin.
        data: Option<String>,
        /// Append the contents of a file.
        #[arg(long, value_name = "FILE", conflicts_with = "data")]
        file: Option<PathBuf>,
        /// Append lines from stdin or --file as they arrive, exactly once. On a JSON stream each line is one
        /// message, even if it is an array. Renews the stream's close timer until the input ends.
        #[arg(long, conflicts_with_all = ["data", "seq"])]
        lines: bool,
        /// Content type of the record. Defaults to the stream's, which takes an extra request.
        #[arg(long, value_name = "TYPE")]
        content_type: Option<String>,
        /// Stream-Seq value. Must sort after that of the previous append.
        #[arg(long, value_name = "TEXT")]
        seq: Option<String>,
        /// Close the stream after appending the record, if there is one. With --lines, close it at the end of the
        /// input, or as stopped after a signal.
        #[arg(long)]
        close: bool,
        /// With --close, tell readers why the stream ends.
        #[arg(long, requires = "close")]
        reason: Option<Reason>,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// Run a command, and store its output in a new text stream.
    ///
    /// The command's stdout and stderr go to stdout, and exactly once to the stream. The stream ends as completed,
    /// failed, stopped or abandoned. Closing it from elsewhere ends the command, but an outage does not. Exits with
    /// the command's status, and reports an incomplete log on stderr.
    Run(RunArgs),
    /// Restart a stream's close timer without appending. Fails if the stream is closed.
    Renew {
        /// Stream name, or its full URL.
        name: String,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// Close a stream to appends, which ends its live reads. Succeeds if it is already closed.
    Close {
        /// Stream name, or its full URL.
        name: String,
        /// Tell readers why the stream ends. A closed stream keeps its first reason.
        #[arg(long)]
        reason: Option<Reason>,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// Print a stream's contents to stdout and its next offset to stderr.
    Read {
        /// Stream name, or its full URL.
        name: String,
        /// Start offset: -1 for the beginning, or an offset from an earlier response.
        #[arg(long, default_value = "-1", allow_hyphen_values = true)]
        offset: String,
        #[command(flatten)]
        history: HistoryArgs,
        /// End at this offset. To page backwards, pass the start offset that the previous command printed.
        #[arg(long, value_name = "OFFSET", requires = "HistoryArgs")]
        before: Option<String>,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// Follow a stream, printing new records until it is closed.
    Tail {
        /// Stream name, or its full URL.
        name: String,
        /// Start offset: now, -1 for the beginning, or an offset from an earlier response.
        #[arg(
            long,
            default_value = "now",
            default_value_if("wait", "true", "-1"),
            allow_hyphen_values = true
        )]
        offset: String,
        #[command(flatten)]
        history: HistoryArgs,
        /// If the stream does not exist, wait for it and print all of it. Also changes the default offset to -1.
        #[arg(long)]
        wait: bool,
        /// Exit with 0 only if the stream completed: with 3 if it failed, 4 if it was stopped, 5 if it was abandoned,
        /// 6 for any other reason, and 141 if stdout was closed first.
        #[arg(long)]
        exit_status: bool,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// Show a stream's content type, next offset and expiry, and whether it is closed.
    Head {
        /// Stream name, or its full URL.
        name: String,
        /// Print JSON.
        #[arg(long, env = "HEADWATER_JSON", value_parser = headwater_node_server::input::switch)]
        json: bool,
        #[command(flatten)]
        node: UrlArgs,
    },
    /// List streams by name, through the admin API or with a stream token.
    Ls(ListArgs),
    /// Delete a stream and its data, or all streams and subscriptions below a prefix.
    Delete {
        /// Stream name, or its full URL.
        #[arg(required_unless_present = "prefix")]
        name: Option<String>,
        /// Delete every stream and subscription below this path, such as /rooms/7/, after showing their number and
        /// asking. Needs a node with --allow-listing, or a token with `list`, `delete` and, if there are
        /// subscriptions, `subscribe`. Repeat it to resume.
        #[arg(long, value_name = "PATH", conflicts_with = "name")]
        prefix: Option<String>,
        /// With --prefix, do not ask for confirmation.
        #[arg(long, conflicts_with = "name")]
        yes: bool,
        #[command(flatten)]
        leftovers: LeftoverArgs,
        #[command(flatten)]
        node: UrlArgs,
    },
}

/// The close reasons that a client may give.
#[derive(ValueEnum, Clone, Copy, Debug)]
pub enum Reason {
    Stopped,
    Failed,
}

impl From<Reason> for CloseReason {
    fn from(reason: Reason) -> CloseReason {
        match reason {
            Reason::Stopped => CloseReason::Stopped,
            Reason::Failed => CloseReason::Failed,
        }
    }
}

pub(crate) fn parse_ttl(text: &str) -> Result<u64, String> {
    parse_seconds("TTL", text)
}

pub(crate) fn parse_close_after(text: &str) -> Result<u64, String> {
    let seconds = parse_seconds("the limit", text)?;
    if seconds > MAX_CLOSE_AFTER {
        return Err("the limit must be at most 365 days".to_owned());
    }
    Ok(seconds)
}

/// Parses a time into whole seconds. Errors call it `subject`.
fn parse_seconds(subject: &str, text: &str) -> Result<u64, String> {
    let time = text.parse().map(Duration::from_secs).or_else(|_| duration(text))?;
    match (time.as_secs(), time.subsec_nanos()) {
        (0, _) => Err(format!("{subject} must be at least 1 second")),
        (seconds, 0) => Ok(seconds),
        _ => Err(format!("{subject} must be a whole number of seconds")),
    }
}
