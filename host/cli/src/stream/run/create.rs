//! Creates the stream of a job, and tells it from another job's if the response is lost.
//!
//! A repeated create gets the same response for both. So each job puts a random id into a parameter of the content
//! type, which the server stores but does not compare.

use super::RunArgs;
use crate::paths;
use anyhow::{Context, Result, ensure};
use headwater_client::{CreateOptions, ErrorKind, Expiry, Stream};
use headwater_env::Env;
use std::time::Duration;

const CONTENT_TYPE: &str = "text/plain; charset=utf-8";
/// A create without a response is repeated after this long, or after a quarter of the close timer.
const MAX_PATIENCE: Duration = Duration::from_secs(5);

/// Creates the stream, which must not exist yet.
pub async fn create_stream(env: &Env, stream: &Stream, args: &RunArgs) -> Result<()> {
    let job_id = format!("{:016x}", env.entropy.u64());
    let content_type = format!("{CONTENT_TYPE}; job={job_id}");
    let expiry = args.ttl.map(Expiry::Ttl).unwrap_or_default();
    let options = CreateOptions::default().expiry(expiry).close_after(args.close_after);
    let create = || stream.create_with_options(&content_type, options.clone());

    // The client's own timeout can outlast the close timer, which starts with the stream.
    let create_again = async {
        env.clock.sleep(MAX_PATIENCE.min(Duration::from_secs(args.close_after) / 4)).await;
        create().await
    };
    let result = tokio::select! {
        result = create() => result,
        result = create_again => result,
    };
    let is_new = match result {
        Err(error) if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Closed) => false,
        result => result?,
    };
    if is_new {
        return Ok(());
    }

    let url = paths::display(&stream.url());
    let is_own = match stream.head().await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Gone) => false,
        result => {
            let metadata =
                result.with_context(|| format!("{url} already exists, and cannot be inspected"))?;
            metadata.content_type.contains(&job_id)
        }
    };
    ensure!(is_own, "{url} already exists; choose another name");
    Ok(())
}
