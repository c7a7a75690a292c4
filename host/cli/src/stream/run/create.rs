//! Creates the stream of a job, also if the response is lost.
//!
//! A repeated create gets the same status for this job's stream as for another's. So the content type has a random
//! parameter, which a node ignores when it compares types, but keeps and returns.

use super::RunArgs;
use crate::paths;
use anyhow::{Result, ensure};
use headwater_client::{CreateOptions, ErrorKind, Expiry, Stream};
use headwater_node_env::Env;
use std::pin::pin;
use std::time::Duration;

/// A create without a response is repeated after this long, or after a quarter of the close timer.
const MAX_PATIENCE: Duration = Duration::from_secs(5);

/// Creates the stream, which must not exist yet.
pub(crate) async fn create_stream(env: &Env, stream: &Stream, args: &RunArgs) -> Result<()> {
    let nonce = format!("{:016x}", env.entropy.u64());
    // Some programs take all that follows `charset=` for its value.
    let content_type = format!("text/plain; run={nonce}; charset=utf-8");
    let expiry = args.ttl.map(Expiry::Ttl).unwrap_or_default();
    let options = CreateOptions::default().expiry(expiry).close_after(args.close_after);
    let attempt = || stream.try_create(&content_type, options.clone());

    // The client's own timeout can outlast the close timer, which starts with the stream.
    let patience = MAX_PATIENCE.min(Duration::from_secs(args.close_after) / 4);
    let mut first = pin!(attempt());
    let result = match env.timeout(patience, &mut first).await {
        Some(result) => result,
        None => tokio::select! {
            biased;
            result = first => result,
            result = attempt() => result,
        },
    };

    let is_own = match result {
        Ok((is_new, stored_type)) => is_new || stored_type.contains(&nonce),
        Err(error) if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Closed) => false,
        Err(error) => return Err(error.into()),
    };
    ensure!(is_own, "{} already exists; choose another name", paths::display(&stream.url()));
    Ok(())
}
