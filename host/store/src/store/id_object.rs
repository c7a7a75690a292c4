//! Checks and repairs the objects that hold an id. They have no checksum, so a flipped bit can yield another valid id.

use crate::store::parse_cluster;
use crate::store::set::Stores;
use crate::{Generation, Kind, Store, StoreError, layout};
use bytes::Bytes;
use object_store::path::Path;
use std::fmt;

/// Two random ids have this many of their 32 digits in common with a probability below 2^-70.
const MIN_EQUAL_DIGITS: usize = 24;

fn text_of(id: u128) -> Bytes {
    format!("{id:032x}\n").into()
}

/// Whether `text` is that of `id`, apart from a little damage.
pub fn resembles_id(text: &[u8], id: u128) -> bool {
    let digits = format!("{id:032x}");
    digits.bytes().zip(text).filter(|(digit, found)| digit == *found).count() >= MIN_EQUAL_DIGITS
}

/// An object, and the id that it must hold.
pub struct IdObject {
    store: Store,
    key: Path,
    id: u128,
}

impl IdObject {
    /// Those that a start or a restore of the `own` generation reads. The store's cluster id must have been read.
    pub fn all(stores: &Stores, own: Generation) -> Vec<IdObject> {
        let Some(first) = stores.main.pinned_cluster() else { return Vec::new() };
        let object = |store: &Store, key, id| IdObject { store: store.clone(), key, id };
        let mut all = vec![object(&stores.main, layout::cluster(), first)];
        if own.number > 0 {
            all.push(object(&stores.main, layout::generation(own.number), own.cluster));
        }
        if let Some((location, store)) = stores.separate() {
            all.push(object(store, layout::cluster(), location.id));
            all.push(object(store, layout::wal_store_owner(), first));
        }
        all
    }

    /// Whether it is missing or corrupt, in one attempt. The caller must know that the main store is the cluster's.
    pub async fn needs_repair(&self) -> Result<bool, StoreError> {
        Ok(self.is_damaged(self.store.poll_object(&self.key).await?.as_ref()))
    }

    /// Writes it again, if it still [needs that](IdObject::needs_repair).
    pub async fn repair(&self) -> Result<(), StoreError> {
        match self.store.read_object(&self.key).await? {
            found if !self.is_damaged(found.as_ref()) => Ok(()),
            // A directory without its id refuses creates, because it may not be mounted.
            None if self.store.kind() != Kind::File => {
                self.store.create_object(&self.key, text_of(self.id)).await.map(drop)
            }
            _ => self.store.overwrite_object(&self.key, text_of(self.id)).await,
        }
    }

    /// An unrelated id is another cluster's. Only its ids show whose a WAL store is, so they must be recognizable.
    fn is_damaged(&self, found: Option<&Bytes>) -> bool {
        let Some(text) = found else { return !self.store.is_separate() };
        match parse_cluster(&self.key, text) {
            Ok(id) => id != self.id && resembles_id(text, self.id),
            Err(_) => !self.store.is_separate() || resembles_id(text, self.id),
        }
    }
}

impl fmt::Display for IdObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.store.is_separate() { " of the WAL store" } else { "" };
        write!(f, "{}{place}", self.key)
    }
}
