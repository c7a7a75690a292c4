//! Remembers verified bearer tokens, so that a request needs no hash or signature check.

use crate::grant::Grant;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::hint::black_box;
use std::sync::Arc;

/// A full cache is emptied. That costs one more verification per active token.
const MAX_BYTES: usize = 8 << 20;
/// Approximate size of an entry without its text and prefixes.
const ENTRY_BYTES: usize = 256;

/// The end of a token's text, which is random. Hashing only this keeps long JWTs cheap.
type Suffix = [u8; 16];

#[derive(Default)]
pub(crate) struct Cache(RwLock<Entries>);

#[derive(Default)]
struct Entries {
    map: HashMap<Suffix, (Box<[u8]>, Arc<Grant>)>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn get(&self, text: &[u8]) -> Option<Arc<Grant>> {
        let entries = self.0.read();
        let (known, grant) = entries.map.get(text.last_chunk::<16>()?)?;
        is_equal(known, text).then(|| grant.clone())
    }

    pub(crate) fn insert(&self, text: &[u8], grant: Arc<Grant>) {
        let Some(suffix) = text.last_chunk() else { return };
        let prefixes: usize = grant.scope.0.iter().map(|(prefix, _)| prefix.0.len()).sum();
        let bytes = ENTRY_BYTES + text.len() + prefixes;
        let mut entries = self.0.write();
        // Dropped after the lock is released.
        let evicted = (entries.bytes + bytes > MAX_BYTES).then(|| std::mem::take(&mut *entries));
        entries.bytes += bytes;
        entries.map.insert(*suffix, (text.into(), grant));
        drop(entries);
        drop(evicted);
    }
}

/// Compares in constant time. Unlike `subtle`, this is vectorized, which matters for a JWT on the append path.
pub(crate) fn is_equal(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && black_box(a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b))) == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grant::Holder;

    #[test]
    fn only_the_whole_text_matches_and_the_size_is_bounded() {
        let holder = Holder::Subject(1);
        let scope = Default::default();
        let grant =
            Arc::new(Grant { holder, scope, expires_ms: 0, key: None, app_token: None, limiter: None });
        let cache = Cache::default();
        let text = b"claims.0123456789abcdef";
        cache.insert(text, grant.clone());
        assert!(cache.get(text).is_some());
        for other in [&b"Claims.0123456789abcdef"[..], &text[1..], &text[..22], b""] {
            assert!(cache.get(other).is_none());
        }
        for number in 0..2000 {
            cache.insert(format!("{number:8000}").as_bytes(), grant.clone());
        }
        assert!(cache.0.read().map.len() <= MAX_BYTES / 8000 && cache.get(text).is_none());
    }
}
