//! Deletes unreferenced objects. The caller decides which objects are garbage.
//!
//! Deletion is rate-limited so that reads and appends take priority.

use crate::error::failure::Failure;
use crate::metrics::stats::Method;
use crate::{Pinned, layout};
use crate::{Store, StoreError};
use headwater_node_metadata::{Epoch, NodeId, ObjectKey, Session};
use object_store::path::Path;
use std::collections::BTreeSet;
use std::time::Duration;

/// Objects deleted in one request.
const BATCH_SIZE: usize = 200;
/// Delay between batches.
const BATCH_DELAY: Duration = Duration::from_millis(100);
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Deletes data objects that an applied command has unlinked. Returns the deleted keys; the caller retries
/// the rest later.
pub async fn delete(store: &Pinned, objects: &[ObjectKey]) -> Vec<ObjectKey> {
    let mut deleted = Vec::new();
    let mut batches = objects.chunks(BATCH_SIZE).peekable();
    while let Some(batch) = batches.next() {
        match store.delete_many(batch.iter().map(|key| layout::data(*key)).collect()).await {
            Ok(()) => deleted.extend_from_slice(batch),
            Err(failure) => {
                // Do not add load to a store that may be overloaded.
                tracing::debug!(?failure, left = objects.len() - deleted.len(), "deleting objects failed");
                return deleted;
            }
        }
        if batches.peek().is_some() {
            store.env().clock.sleep(BATCH_DELAY).await;
        }
    }
    deleted
}

/// Lists the session's data objects that are not `referenced`. The caller's view must include the session's
/// recovery, because until then a commit may still reference any of them.
pub async fn orphans(
    store: &Store,
    session: Session,
    referenced: impl Fn(ObjectKey) -> bool + Send,
) -> Result<Vec<ObjectKey>, StoreError> {
    orphans_after(store, session, None, referenced).await
}

/// Like [`orphans`], but only among the objects with a higher number than `after`.
pub async fn orphans_after(
    store: &Store,
    session: Session,
    after: Option<u64>,
    referenced: impl Fn(ObjectKey) -> bool + Send,
) -> Result<Vec<ObjectKey>, StoreError> {
    let after = after.map(|number| layout::data(ObjectKey { session, number }));
    let mut listing = store.listing(layout::data_of(session), after);
    let mut orphans = BTreeSet::new();
    while let Some(page) = listing.next_page().await? {
        let keys = page.iter().filter_map(layout::parse_data);
        orphans.extend(keys.filter(|key| key.session == session && !referenced(*key)));
    }
    Ok(Vec::from_iter(orphans))
}

/// Lists the node's sessions that have data objects, without listing the objects. Does not retry after a timeout.
pub async fn sessions(store: &Store, node: NodeId) -> Result<Vec<Session>, StoreError> {
    let prefix = layout::data_of_node(node);
    let list = || async {
        store.wait_for_throttle(Method::List).await;
        let started = store.now();
        let list = store.objects().list_with_delimiter(Some(&prefix));
        let listed = store.env().timeout(LIST_TIMEOUT, list).await;
        store.record_response(Method::List, started, 0, listed.as_ref());
        let listed = listed.ok_or_else(|| Failure::Permanent("request timed out".into()))?;
        listed.map_err(|error| Failure::Transient(store.diagnose(&error)))
    };
    let listed = store.retry(list).await.map_err(|reason| reason.failed(format!("list {prefix}")))?;
    let prefixes = listed.map(|listed| listed.common_prefixes).unwrap_or_default();
    let epochs = prefixes.iter().filter_map(|prefix| prefix.filename()?.parse().ok());
    Ok(epochs.map(|epoch| Session { node, epoch: Epoch(epoch) }).collect())
}

/// Deletes temporary files left by the killed process of a recovered session. Only file stores have any.
pub async fn delete_unfinished(store: &Store, session: Session) -> usize {
    let mut deleted = 0;
    for folder in [layout::wal_of(session), layout::data_of(session)] {
        deleted += store.delete_unfinished(&folder).await;
    }
    deleted
}

/// Deletes probe objects abandoned by crashed processes, meaning those that the previous call also saw.
/// `before` carries that listing between calls, which must be far apart.
pub async fn delete_probes(store: &Store, before: &mut BTreeSet<Path>) {
    let Ok(listed) = store.list(layout::probes()).await else { return };
    let (old, new): (Vec<_>, Vec<_>) = listed.into_iter().partition(|path| before.contains(path));
    *before = new.into_iter().collect();
    if !old.is_empty() && store.on_any_server().delete_many(old.clone()).await.is_err() {
        before.extend(old);
    }
}
