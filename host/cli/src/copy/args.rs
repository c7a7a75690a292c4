//! Arguments of `headwater copy`.

use super::location::Location;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "Examples:
  headwater copy http://old:4437/rooms/7 http://new:4437/rooms/7
  headwater copy http://old:4437/rooms/ http://new:4437/rooms/ --follow
  headwater copy http://old:4437/v1/stream/ http://new:4437/ --names streams.txt";

/// Arguments of `headwater copy`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CopyArgs {
    /// URL of a stream, or of a prefix if it ends with `/`. A prefix needs --names unless the server is Headwater.
    #[arg(value_parser = Location::parse)]
    pub(super) from: Location,
    /// URL of the copy, or of the prefix that replaces FROM in each name.
    #[arg(value_parser = Location::parse)]
    pub(super) to: Location,
    /// Copy the streams in this file, one per line: a name relative to FROM, or a whole path that starts with `/`.
    #[arg(long, value_name = "FILE")]
    pub(super) names: Option<PathBuf>,
    /// Accept that some streams of --names do not exist, for example because they have expired.
    #[arg(long, requires = "names")]
    pub(super) skip_missing: bool,
    /// Keep copying new data, and new streams of a listed prefix. Ends when all named streams are closed. Ctrl-C
    /// or SIGTERM copies what the source holds by then, checks every stream, and exits.
    #[arg(long)]
    pub(super) follow: bool,
    /// Number of streams to copy at a time, up to 256. Defaults to 16, or up to 192 if they are small.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(super) parallel: Option<u16>,
    /// File containing the bearer token for FROM, read again when the token is rejected. Defaults to the token in
    /// HEADWATER_FROM_TOKEN.
    #[arg(long, value_name = "FILE")]
    pub(super) from_token_file: Option<PathBuf>,
    /// File containing the bearer token for TO, read again when the token is rejected. Defaults to the token in
    /// HEADWATER_TO_TOKEN.
    #[arg(long, value_name = "FILE")]
    pub(super) to_token_file: Option<PathBuf>,
    /// PEM file with the CA certificates to trust for FROM, instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub(super) from_ca_file: Option<PathBuf>,
    /// PEM file with the CA certificates to trust for TO, instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub(super) to_ca_file: Option<PathBuf>,
}
