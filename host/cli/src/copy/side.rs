//! The two servers. Each has its own client, so that a token cannot reach the other.

use super::CopyArgs;
use crate::credentials::{read_roots, stream_token};
use crate::output::format::sanitize;
use anyhow::Result;
use headwater_client::internal::Download;
use headwater_client::{Client, Error, ErrorKind, Metadata, NOW, Stream};
use headwater_node_env::Env;
use std::fmt;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Destination,
}

/// A request that failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub side: Side,
    pub cause: Error,
}

impl Side {
    pub(crate) fn connect(self, args: &CopyArgs, env: &Env, retry_timeout: Duration) -> Result<Client> {
        let (location, token_file, ca_file) = match self {
            Side::Source => (&args.from, &args.from_token_file, &args.from_ca_file),
            Side::Destination => (&args.to, &args.to_token_file, &args.to_ca_file),
        };
        let roots = ca_file.as_deref().map(|file| read_roots(env, file)).transpose()?;
        let builder = Client::builder(location.server.as_str())
            .env(env.clone())
            .roots(roots.unwrap_or_default())
            .proxy_from_env()
            .renewable_token(stream_token(env, token_file.as_deref(), self.token_variable())?)
            .retry_timeout(retry_timeout)
            .on_retry(move |error, left| {
                note!("{self}: {}: retrying for up to {} s", sanitize(&error.to_string()), left.as_secs())
            });
        Ok(builder.build()?)
    }

    pub(crate) async fn head(self, stream: &Stream) -> Result<Metadata, Failure> {
        let cause = match stream.head().await {
            Ok(metadata) => return Ok(metadata),
            // The response to `HEAD` has no body. That to a read says why, for example what is wrong with the name.
            Err(error) if error.kind() == ErrorKind::Rejected => {
                let explained = Download::start(stream, NOW).await.err();
                explained.filter(|it| it.status() == error.status()).unwrap_or(error)
            }
            Err(error) => error,
        };
        Err(Failure { side: self, cause })
    }

    pub(crate) fn failure(self, cause: Error) -> anyhow::Error {
        Failure { side: self, cause }.into()
    }

    fn flag_prefix(self) -> &'static str {
        match self {
            Side::Source => "--from",
            Side::Destination => "--to",
        }
    }

    fn token_variable(self) -> &'static str {
        match self {
            Side::Source => "HEADWATER_FROM_TOKEN",
            Side::Destination => "HEADWATER_TO_TOKEN",
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Side::Source => "source",
            Side::Destination => "destination",
        })
    }
}

impl Failure {
    /// Whether trying the other streams would only repeat this failure.
    pub(crate) fn affects_all_streams(&self) -> bool {
        match self.cause.kind() {
            ErrorKind::Unreachable | ErrorKind::UntrustedCertificate | ErrorKind::Tls => true,
            ErrorKind::Unauthorized => true,
            ErrorKind::Unavailable => matches!(self.cause.status(), Some(502..=504)),
            _ => false,
        }
    }

    /// Whether the stream was deleted, has expired or never existed.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.cause.kind(), ErrorKind::NotFound | ErrorKind::Gone)
            && self.cause.earliest_offset().is_none()
    }

    pub(crate) fn is_source_gone(&self) -> bool {
        self.side == Side::Source && self.is_gone()
    }

    /// Whether starting over may help. Headwater responds 400 to an offset of an earlier stream with the same name.
    pub(crate) fn may_be_stale(&self) -> bool {
        (self.side == Side::Destination && self.is_gone()) || self.cause.status() == Some(400)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { side, cause } = self;
        write!(f, "{side}: {cause}")?;
        match cause.kind() {
            ErrorKind::Unauthorized | ErrorKind::Forbidden => {
                write!(f, " ({}-token-file FILE or {})", side.flag_prefix(), side.token_variable())
            }
            ErrorKind::UntrustedCertificate => write!(f, " ({}-ca-file FILE)", side.flag_prefix()),
            _ if cause.earliest_offset().is_some() => {
                write!(f, "; pause its retention, delete the destination stream and copy again")
            }
            _ if cause.is_first_refusal() => write!(f, "; check the URL, and that the server is running"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}
