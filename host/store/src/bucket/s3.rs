//! The S3-compatible backend, configured by `AWS_*` variables.

mod deletes;
mod express;
mod settings;

pub(crate) use express::is_express;
pub(crate) use settings::PROFILE_REMEDY;

use super::{Connector, Refresher, Settings, no_retries};
use crate::error::diagnosis::describe;
use object_store::ObjectStore;
use std::sync::Arc;

pub(super) fn open(
    bucket: &str,
    settings: Settings,
    connector: Connector,
    refresher: &Refresher,
) -> Result<Arc<dyn ObjectStore>, String> {
    let mut builder = settings::builder(settings)?
        .with_bucket_name(bucket)
        .with_retry(no_retries())
        .with_http_connector(connector.clone());
    let invalid = |error| format!("{}; check the AWS_* variables", describe(&error));
    let credentials = refresher.wrap(builder.clone().build().map_err(invalid)?.credentials());
    builder = builder.with_credentials(credentials.clone());
    if is_express(bucket) {
        builder = express::configure(builder, bucket, connector, credentials, refresher);
    }
    let primary = builder.clone().build().map_err(invalid)?;
    let single = builder.with_disable_bulk_delete(true);
    Ok(Arc::new(deletes::DeleteFallback::new(primary, single.build().map_err(invalid)?)))
}
