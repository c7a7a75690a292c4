//! Creates the client of a stream command.

use crate::credentials::{CaArgs, Credentials};
use crate::output::format::sanitize;
use headwater_client::internal::Token;
use headwater_client::{Builder, Client, Error, ErrorKind};
use headwater_node_env::Env;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn connect(env: &Env, url: &str, credentials: &Credentials) -> anyhow::Result<Client> {
    let builder = builder(env, url, &credentials.ca, credentials.token(env)?)?.on_retry(|error, left| {
        note!("{}: retrying for up to {} s", sanitize(&error.to_string()), left.as_secs())
    });
    Ok(builder.build()?)
}

/// Every request of a command carries the same request ID, so it can be traced through all nodes' logs.
pub(crate) fn builder(env: &Env, url: &str, ca: &CaArgs, token: Token) -> anyhow::Result<Builder> {
    Ok(Client::builder(url)
        .env(env.clone())
        .roots(ca.roots(env)?)
        .proxy_from_env()
        .renewable_token(token)
        .request_id(env.entropy.u64()))
}

/// Repeats an idempotent request for as long as an outage lasts. The client gives up at once without a quorum.
pub(crate) async fn retry_outages<T, F>(env: &Env, request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    use ErrorKind::{Interrupted, TooManyRequests, Unavailable, Unreachable};
    loop {
        match request().await {
            Err(error)
                if matches!(error.kind(), Unreachable | Interrupted | Unavailable | TooManyRequests) => {}
            result => return result,
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
}
