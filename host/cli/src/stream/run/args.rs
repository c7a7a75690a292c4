//! Arguments of `headwater run`.

use crate::stream::args::{UrlArgs, parse_close_after, parse_ttl};
use clap::Args;
use headwater_node_admin_api::values::duration;
use std::ffi::OsString;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
pub(crate) struct RunArgs {
    /// Name of the new stream, or its full URL.
    pub name: String,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    pub command: Vec<OsString>,
    /// Expire the log once the command has ended and nobody has read it for this long, for example 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub ttl: Option<u64>,
    /// Have the server close the log as abandoned if this process is killed or cut off for this long.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_close_after)]
    pub close_after: u64,
    /// How long to wait for a server that stores nothing, once the buffer is full or the command has ended.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_timeout)]
    pub outage_timeout: Duration,
    /// How long the processes of a cancelled or stopped command may take to exit, before they get SIGKILL. The
    /// command has the first half of this time to stop its descendants by itself.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_timeout)]
    pub kill_after: Duration,
    /// Another node of the cluster, to use if that of --url fails. Can be repeated.
    #[arg(long, value_name = "URL")]
    pub fallback_url: Vec<String>,
    #[command(flatten)]
    pub node: UrlArgs,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    if timeout < Duration::from_secs(1) || timeout > Duration::from_hours(365 * 24) {
        return Err("the time must be between 1 second and 365 days".to_owned());
    }
    Ok(timeout)
}
