//! Falls back to single deletes on stores without `DeleteObjects`.

use crate::error::diagnosis::describe;
use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Two clients of one bucket, because the library fixes the delete method when a client is built.
#[derive(Clone, Debug)]
pub(super) struct DeleteFallback {
    primary: AmazonS3,
    single: AmazonS3,
    use_single: Arc<AtomicBool>,
}

impl DeleteFallback {
    /// `single` must have bulk deletes disabled.
    pub(super) fn new(primary: AmazonS3, single: AmazonS3) -> DeleteFallback {
        DeleteFallback { primary, single, use_single: Arc::default() }
    }

    async fn delete_all(&self, paths: Vec<Path>) -> Vec<Result<Path>> {
        let send = |client: &AmazonS3| {
            client.delete_stream(stream::iter(paths.clone()).map(Ok).boxed()).collect::<Vec<_>>()
        };
        let results = send(&self.primary).await;
        let Some(error) = results.iter().filter_map(|it| it.as_ref().err()).find(|it| is_unsupported(it))
        else {
            return results;
        };
        let reason = describe(error);
        let results = send(&self.single).await;
        // If both methods fail, the cause is something else, such as an expired token.
        if results.iter().any(Result::is_ok) && !self.use_single.swap(true, Relaxed) {
            tracing::info!(reason, "the store rejected a bulk delete; using single deletes");
        }
        results
    }
}

/// Stores reject an unknown operation in different ways. The library exposes the status only as text.
fn is_unsupported(error: &Error) -> bool {
    let message = error.to_string();
    let has_status = |status| message.contains(&format!("status code: {status}"));
    message.contains("invalid DeleteObjects response")
        || (message.contains("?delete") && [400, 404, 405, 501].into_iter().any(has_status))
}

impl fmt::Display for DeleteFallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.primary, f)
    }
}

#[async_trait]
impl ObjectStore for DeleteFallback {
    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        if self.use_single.load(Relaxed) {
            return self.single.delete_stream(paths);
        }
        let this = self.clone();
        let results = async move {
            let paths = paths.try_collect().await?;
            Ok::<_, Error>(stream::iter(this.delete_all(paths).await))
        };
        stream::once(results).try_flatten().boxed()
    }

    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.primary.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.primary.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.primary.get_opts(path, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.primary.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.primary.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.primary.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.primary.copy_opts(from, to, options).await
    }
}
