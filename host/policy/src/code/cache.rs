//! On-disk compilation cache, so that neither a restart nor the next `policy test` recompiles. An entry that is
//! corrupt, or from another node, user or version, is a miss and gets replaced.

use super::Code;
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use headwater_node_env::{Disk, Env};
use headwater_node_metadata::Digest;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A cache file is an HMAC tag, a header naming the engine and component, and the code.
const TAG_BYTES: usize = 32;
const HEADER_BYTES: usize = 8 + 32 + 32;
const KEY: &str = "key";
const EXTENSION: &str = "code";
/// The entries of a user's cache. The code of a TypeScript policy has about 7 MB.
const MAX_USER_ENTRIES: usize = 16;

/// A directory of machine code, authenticated with a node-local key.
#[derive(Clone)]
pub struct CompilationCache {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    key: [u8; 32],
}

impl CompilationCache {
    /// Opens the cache in `folder`, within the data directory. Creates the directory if necessary.
    pub fn open(env: &Env, folder: &Path) -> io::Result<CompilationCache> {
        Self::with_key(env, folder, env.disk.read(&folder.join(KEY)))
    }

    /// Opens a cache in a `folder` that other users may be able to write to. A key that they could know is replaced.
    pub fn open_for_user(env: &Env, folder: &Path) -> io::Result<CompilationCache> {
        Self::with_key(env, folder, env.disk.read_secret(&folder.join(KEY)))
    }

    fn with_key(env: &Env, folder: &Path, stored: io::Result<Vec<u8>>) -> io::Result<CompilationCache> {
        env.disk.create_dir_all(folder)?;
        let key = match stored.ok().and_then(|key| key.try_into().ok()) {
            Some(key) => key,
            None => {
                let mut key = [0; 32];
                env.entropy.fill(&mut key);
                env.disk.write_secret(&folder.join(KEY), &key)?;
                key
            }
        };
        Ok(CompilationCache { disk: env.disk.clone(), folder: folder.to_owned(), key })
    }

    /// Returns a component's code for this engine, if it is cached and intact.
    pub(crate) fn find(&self, engine: Digest, component: Digest) -> Option<Code> {
        let mut file = self.disk.read(&self.file(component)).ok()?;
        let (tag, signed) = file.split_at_checked(TAG_BYTES)?;
        let ours = hmac::verify(&self.mac(), signed, tag).is_ok();
        if ours && !signed.starts_with(&header(engine, component)) {
            tracing::info!(policy = %component, "recompiling a policy that another build cached");
            return None;
        }
        if !ours {
            tracing::warn!(policy = %component, "ignoring corrupt or foreign compilation cache entry");
            return None;
        }
        file.drain(..TAG_BYTES + HEADER_BYTES);
        Some(Code(file.into()))
    }

    /// Stores code and evicts the entries of components that are no longer `known`.
    pub(crate) fn insert(
        &self,
        engine: Digest,
        component: Digest,
        code: &Code,
        known: impl Fn(&str) -> bool,
    ) -> io::Result<()> {
        let signed = [&header(engine, component)[..], &code.0].concat();
        let tag = hmac::sign(&self.mac(), &signed);
        self.disk.write_atomic(&self.file(component), &[tag.as_ref(), &signed].concat())?;
        for file in self.disk.list(&self.folder)? {
            let name = file.file_stem().unwrap_or_default().to_string_lossy();
            if file.extension().is_some_and(|e| e == EXTENSION) && !known(&name) {
                self.disk.remove(&file)?;
            }
        }
        Ok(())
    }

    /// Returns a component's code from a user's cache, or else compiles and stores it. A full cache starts anew.
    pub(crate) fn get_or_compile<E>(
        &self,
        engine: Digest,
        component: Digest,
        compile: impl FnOnce() -> Result<Code, E>,
    ) -> Result<Code, E> {
        if let Some(code) = self.find(engine, component) {
            return Ok(code);
        }

        let code = compile()?;
        // One file is the key.
        let has_room = self.disk.list(&self.folder).is_ok_and(|files| files.len() <= MAX_USER_ENTRIES);
        let name = component.to_string();
        // After a failure, the next command compiles again.
        let _ = self.insert(engine, component, &code, |other| has_room || other == name);
        Ok(code)
    }

    fn file(&self, component: Digest) -> PathBuf {
        self.folder.join(format!("{component}.{EXTENSION}"))
    }

    fn mac(&self) -> hmac::Key {
        hmac::Key::new(HMAC_SHA256, &self.key)
    }
}

fn header(engine: Digest, component: Digest) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(b"hwcode 1");
    header[8..40].copy_from_slice(&engine.0);
    header[40..].copy_from_slice(&component.0);
    header
}

#[cfg(test)]
mod tests {
    use super::super::compile_in_process;
    use super::*;
    use headwater_node_env::sim::World;

    #[test]
    fn rejects_corrupt_and_foreign_entries() {
        let world = World::new(1);
        let env = world.env("a");
        let folder = Path::new("/data/code");
        let component = crate::builtin().0;
        let engine = Digest([1; 32]);
        let code = compile_in_process(crate::builtin().1).unwrap_or_else(|_| panic!("compiles"));
        let cache = CompilationCache::open(&env, folder).expect("opens");
        assert!(cache.find(engine, component).is_none());
        cache.insert(engine, component, &code, |_| true).expect("writes");

        let again = CompilationCache::open(&env, folder).expect("opens");
        assert!(again.find(engine, component).is_some_and(|found| found.0 == code.0), "after a restart");
        assert!(again.find(Digest([2; 32]), component).is_none(), "another version of the engine");

        let file = cache.file(component);
        let whole = env.disk.read(&file).expect("there");
        let other = cache.file(Digest([3; 32]));
        env.disk.write_atomic(&other, &whole).expect("writes");
        assert!(again.find(engine, Digest([3; 32])).is_none(), "another component's code under this name");
        let unknown = CompilationCache { key: [0; 32], ..again.clone() };
        assert!(unknown.find(engine, component).is_none(), "another node's");
        for at in [0, TAG_BYTES, TAG_BYTES + HEADER_BYTES, whole.len() / 2, whole.len() - 1] {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            env.disk.write_atomic(&file, &damaged).expect("writes");
            assert!(again.find(engine, component).is_none(), "a bit of byte {at} is wrong");
        }
        for cut in [0, TAG_BYTES - 1, TAG_BYTES, TAG_BYTES + HEADER_BYTES, whole.len() - 1] {
            env.disk.write_atomic(&file, &whole[..cut]).expect("writes");
            assert!(again.find(engine, component).is_none(), "cut at {cut}");
        }

        cache.insert(engine, component, &code, |name| name == component.to_string()).expect("writes");
        assert!(cache.find(engine, component).is_some(), "replaced");
        assert!(env.disk.read(&other).is_err(), "unknown components are evicted");
        assert!(
            CompilationCache::open(&env, folder).is_ok_and(|cache| cache.find(engine, component).is_some()),
            "the key stays"
        );
    }

    /// Looks up a component, and returns whether it was cached.
    fn is_hit(cache: &CompilationCache, component: u8) -> bool {
        let mut is_hit = true;
        let code = cache.get_or_compile(Digest([1; 32]), Digest([component; 32]), || {
            is_hit = false;
            Ok::<_, ()>(Code([component].into()))
        });
        assert_eq!(*code.unwrap().0, [component]);
        is_hit
    }

    #[test]
    fn a_users_cache_is_bounded() {
        let env = World::new(1).env("a");
        let folder = Path::new("/cache");
        let cache = CompilationCache::open_for_user(&env, folder).unwrap();
        for component in 0..50 {
            assert!(!is_hit(&cache, component) && is_hit(&cache, component));
            assert!(env.disk.list(folder).unwrap().len() <= MAX_USER_ENTRIES + 1);
        }
        assert!(is_hit(&cache, 48));
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the simulated disk has no permissions")]
    fn a_key_that_others_could_know_is_not_trusted() {
        use std::os::unix::fs::{PermissionsExt, symlink};
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join(KEY);
        let is_cached = || is_hit(&CompilationCache::open_for_user(&Env::real(), folder.path()).unwrap(), 1);
        assert!(!is_cached() && is_cached());

        std::fs::set_permissions(&key, PermissionsExt::from_mode(0o644)).unwrap();
        assert!(!is_cached() && is_cached());

        std::fs::rename(&key, folder.path().join("elsewhere")).unwrap();
        symlink("elsewhere", &key).unwrap();
        assert!(!is_cached() && is_cached());
    }
}
