//! Creates the stream of a job, also if the response is lost.
//!
//! A repeated create gets the same response for this job's stream as for another's. So the name is first checked to
//! be free.

use super::RunArgs;
use crate::paths;
use anyhow::{Result, ensure};
use headwater_client::{CreateOptions, ErrorKind, Expiry, Stream};
use headwater_node_env::Env;
use std::pin::pin;
use std::time::Duration;

const CONTENT_TYPE: &str = "text/plain; charset=utf-8";
/// A create without a response is repeated after this long, or after a quarter of the close timer.
const MAX_PATIENCE: Duration = Duration::from_secs(5);

/// Creates the stream, which must not exist yet.
pub(crate) async fn create_stream(env: &Env, stream: &Stream, args: &RunArgs) -> Result<()> {
    let is_own = match stream.head().await {
        Ok(_) => false,
        Err(error) if error.kind() == ErrorKind::NotFound => create(env, stream, args).await?.unwrap_or(true),
        // The create may be allowed, and otherwise gets the more specific error.
        Err(error) if error.status().is_some_and(|status| (400..500).contains(&status)) => {
            create(env, stream, args).await?.unwrap_or(false)
        }
        Err(error) => return Err(error.into()),
    };

    ensure!(is_own, "{} already exists; choose another name", paths::display(&stream.url()));
    Ok(())
}

/// Whether it has created the stream. `None` if the stream exists, and an attempt got no response.
async fn create(env: &Env, stream: &Stream, args: &RunArgs) -> Result<Option<bool>> {
    let expiry = args.ttl.map(Expiry::Ttl).unwrap_or_default();
    let options = CreateOptions::default().expiry(expiry).close_after(args.close_after);
    let attempt = || stream.try_create(CONTENT_TYPE, options.clone());

    // The client's own timeout can outlast the close timer, which starts with the stream.
    let patience = MAX_PATIENCE.min(Duration::from_secs(args.close_after) / 4);
    let mut first = pin!(attempt());
    let result = match env.timeout(patience, &mut first).await {
        Some(result) => result,
        None => {
            let result = tokio::select! {
                biased;
                result = first => result,
                result = attempt() => result,
            };
            // Either attempt may have found the stream of the other.
            result.map(|is_new| is_new.filter(|is_new| *is_new))
        }
    };

    match result {
        Err(error) if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Closed) => Ok(Some(false)),
        result => Ok(result?),
    }
}
