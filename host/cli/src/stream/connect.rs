//! Creates the client of a stream command.

use crate::credentials::Credentials;
use crate::output::format::sanitize;
use headwater_client::{Client, Error, ErrorKind};
use headwater_env::Env;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Every request of a command carries the same request ID, so it can be traced through all nodes' logs.
pub fn connect(env: &Env, url: &str, credentials: &Credentials) -> anyhow::Result<Client> {
    let builder = Client::builder(url)
        .env(env.clone())
        .roots(credentials.ca.roots(env)?)
        .proxy_from_env()
        .renewable_token(credentials.token(env)?)
        .request_id(env.entropy.u64())
        .on_retry(|error, left| {
            note!("{}: retrying for up to {} s", sanitize(&error.to_string()), left.as_secs())
        });
    Ok(builder.build()?)
}

/// Repeats an idempotent request for as long as an outage lasts. The client gives up at once without a quorum.
pub async fn retry_outages<T, F>(env: &Env, request: impl Fn() -> F) -> Result<T, Error>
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
