//! Finds data objects that the metadata does not know.

use super::{Cluster, seconds};
use anyhow::{Result, bail};
use futures_util::TryStreamExt;
use headwater_node_store::layout;
use object_store::ObjectStore;
use object_store::path::Path;

impl Cluster {
    /// The data objects that are neither referenced nor awaiting deletion.
    pub async fn unknown_objects(&self) -> Vec<Path> {
        let listed: Vec<_> = self.objects.list(Some(&"data".into())).try_collect().await.unwrap();
        let view = self.parts(self.running()[0]).metadata.view();
        let paths = listed.into_iter().map(|object| object.location);
        paths.filter(|path| !view.accounts_for(layout::parse_data(path).unwrap())).collect()
    }

    /// Waits until an idle cluster has committed or deleted all of those.
    pub async fn expect_no_leak(&self) -> Result<()> {
        for _ in 0..60 {
            if self.unknown_objects().await.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(seconds(5)).await;
        }
        bail!("objects have leaked: {:?}", self.unknown_objects().await)
    }
}
