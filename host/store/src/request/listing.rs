//! Lists the keys under a prefix, one page at a time.
//!
//! Timeouts and retries apply to each page, so a listing of any length succeeds as long as it makes progress.

use crate::error::failure::{Failure, Reason};
use crate::metrics::stats::Method;
use crate::{Store, StoreError};
use futures_util::stream::{BoxStream, ReadyChunks, StreamExt};
use headwater_node_env::add;
use object_store::ObjectMeta;
use object_store::path::Path;
use parking_lot::Mutex;
use std::time::Duration;

const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a listing that cannot resume starts again from its first key.
const MAX_RESTARTS: u32 = 4;

type Pages = ReadyChunks<BoxStream<'static, object_store::Result<ObjectMeta>>>;

/// A listing in progress. Keys may be unordered, repeated or stale, so it never proves that an object is missing.
pub struct Listing<'a> {
    store: &'a Store,
    prefix: Path,
    /// Only later keys are listed.
    after: Option<Path>,
    /// The last key so far.
    last: Option<Path>,
    /// Whether a retry may continue after `last`.
    is_ordered: bool,
    /// Each attempt takes the pages out, and puts them back if it succeeds.
    pages: Mutex<Option<Pages>>,
    restarts: Mutex<u32>,
}

impl Store {
    /// Starts to list the keys under `prefix` that follow `after`.
    pub fn listing(&self, prefix: Path, after: Option<Path>) -> Listing<'_> {
        Listing {
            store: self,
            prefix,
            after,
            last: None,
            is_ordered: self.backend().lists_in_order(),
            pages: Mutex::default(),
            restarts: Mutex::default(),
        }
    }

    /// Lists a prefix with few keys, in order.
    pub(crate) async fn list(&self, prefix: Path) -> Result<Vec<Path>, StoreError> {
        self.try_list(prefix.clone()).await.map_err(|reason| failed(&prefix, reason))
    }

    pub(crate) async fn try_list(&self, prefix: Path) -> Result<Vec<Path>, Reason> {
        let mut listing = self.listing(prefix, None);
        let mut keys = Vec::new();
        while let Some(page) = listing.try_next_page().await? {
            keys.extend(page);
        }
        keys.sort();
        keys.dedup();
        Ok(keys)
    }
}

fn failed(prefix: &Path, reason: Reason) -> StoreError {
    reason.failed(format!("list {prefix}"))
}

impl Listing<'_> {
    /// The largest page.
    pub const PAGE_KEYS: usize = 1_000;

    /// Returns the next keys, or `None` at the end.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Path>>, StoreError> {
        self.try_next_page().await.map_err(|reason| failed(&self.prefix, reason))
    }

    async fn try_next_page(&mut self) -> Result<Option<Vec<Path>>, Reason> {
        let this = &*self;
        let Some(mut page) = this.store.retry(|| this.request_page()).await?.flatten() else {
            return Ok(None);
        };
        self.is_ordered &= self.last.iter().chain(&page).is_sorted();
        self.last = page.last().cloned();
        // A gateway may ignore segment boundaries when it matches prefixes.
        page.retain(|key| key.prefix_matches(&self.prefix));
        Ok(Some(page))
    }

    async fn request_page(&self) -> Result<Option<Vec<Path>>, Failure> {
        let store = self.store;
        store.wait_for_throttle(Method::List).await;
        let open = self.pages.lock().take();
        let is_continued = open.is_some();
        let mut pages = open.unwrap_or_else(|| self.open());
        let started = store.now();
        let response = store.env().timeout(PAGE_TIMEOUT, pages.next()).await;
        let response = response.map(|page| page.map(keys_of).transpose());
        // Finding the end of a listing takes no request.
        if !(is_continued && matches!(response, Some(Ok(None)))) {
            add(&store.counters().lists, 1);
            store.record_response(Method::List, started, 0, response.as_ref());
        }
        match response {
            Some(Ok(page)) => {
                *self.pages.lock() = Some(pages);
                Ok(page)
            }
            Some(Err(error)) => {
                store.count_denial(&error);
                Err(self.retry_or_give_up(store.diagnose(&error)))
            }
            None => {
                let reason = Reason::from(format!("timed out listing {}", self.prefix));
                Err(self.retry_or_give_up(Reason { remedy: store.backend().network_remedy(), ..reason }))
            }
        }
    }

    fn open(&self) -> Pages {
        let objects = self.store.objects();
        let prefix = Some(&self.prefix);
        let keys = match self.last.as_ref().filter(|_| self.is_ordered).or(self.after.as_ref()) {
            Some(after) => objects.list_with_offset(prefix, after),
            None => objects.list(prefix),
        };
        keys.ready_chunks(Self::PAGE_KEYS)
    }

    /// A restart repeats the pages that work, which would pass for progress for ever.
    fn retry_or_give_up(&self, reason: Reason) -> Failure {
        let mut restarts = self.restarts.lock();
        *restarts += u32::from(!self.is_ordered);
        if *restarts > MAX_RESTARTS { Failure::Permanent(reason) } else { Failure::Transient(reason) }
    }
}

fn keys_of(page: Vec<object_store::Result<ObjectMeta>>) -> object_store::Result<Vec<Path>> {
    page.into_iter().map(|object| Ok(object?.location)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;
    use crate::testing::{Fault, Faults, Op};
    use headwater_node_env::sim::World;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    const PAGES: u64 = 450;

    /// A store that lists `data/` in 450 pages of 150 ms.
    async fn slow_store(kind: Kind) -> (Store, Faults, Vec<Path>) {
        let objects = Arc::new(InMemory::new());
        let faults = Faults::default();
        let keys = Vec::from_iter((0..2 * PAGES).map(|number| Path::from(format!("data/{number:04}"))));
        for key in &keys {
            objects.put(key, "".into()).await.unwrap();
        }
        faults.paginate(2, Duration::from_millis(150));
        (Store::from_object_store(faults.wrap(objects), kind, World::new(1).env("n1")), faults, keys)
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_listing_resumes_after_each_failed_page() {
        let (store, faults, keys) = slow_store(Kind::S3).await;
        faults.one_in(50, Op::List, "data", Fault::Unavailable);
        assert_eq!(store.list("data".into()).await.unwrap(), keys);
        assert_eq!(faults.asked(Op::List), PAGES + 9);
        assert_eq!(store.counters().snapshot().lists, PAGES + 9);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unordered_listing_restarts_only_a_few_times() {
        let (store, faults, keys) = slow_store(Kind::File).await;
        faults.one_in(50, Op::List, "data", Fault::Unavailable);
        assert!(store.list("data".into()).await.is_err());
        assert_eq!(faults.asked(Op::List), 5 * 50);
        faults.clear();
        assert_eq!(store.list("data".into()).await.unwrap(), keys);
    }

    #[tokio::test(start_paused = true)]
    async fn a_listing_can_start_after_a_key() {
        let (store, faults, keys) = slow_store(Kind::S3).await;
        let mut listing = store.listing("data".into(), Some(keys[897].clone()));
        assert_eq!(listing.next_page().await.unwrap().unwrap(), keys[898..]);
        assert_eq!(listing.next_page().await.unwrap(), None);
        assert_eq!(faults.asked(Op::List), 1);
    }
}
