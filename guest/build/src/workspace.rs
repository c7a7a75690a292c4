//! Finds the policies and their inputs: sources, the SDK, manifests, the profile and resolved
//! dependencies. Everything is read from the repository, so the check needs neither the Wasm target nor the
//! guests' dependencies.

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use toml::Value;

/// The repository.
#[derive(Clone, Debug)]
pub struct Workspace {
    root: PathBuf,
}

impl Default for Workspace {
    fn default() -> Self {
        // Resolved at run time, because a compile-time path would be wrong in a copy of the repository.
        let start = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from("."), PathBuf::from);
        let start = start.canonicalize().unwrap_or(start);
        let root = start.ancestors().find(|folder| folder.join("guest/sdk/Cargo.toml").exists());
        Workspace { root: root.unwrap_or(&start).to_owned() }
    }
}

impl Workspace {
    /// The root directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The directory of the prebuilt components.
    pub fn prebuilt(&self) -> PathBuf {
        self.root.join("guest/prebuilt")
    }

    /// The path of a policy's prebuilt component.
    pub fn component(&self, policy: &str) -> PathBuf {
        self.prebuilt().join(format!("{policy}.wasm"))
    }

    /// The policy names: every crate in `guest/` except the SDK and this tool.
    pub fn policies(&self) -> Result<Vec<String>> {
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(self.root.join("guest"))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().join("Cargo.toml").exists() && !["sdk", "build"].contains(&name.as_str()) {
                names.insert(name);
            }
        }
        Ok(names.into_iter().collect())
    }

    /// SHA-256 of every file and table that goes into a policy, by path.
    pub fn inputs(&self, policy: &str) -> Result<BTreeMap<String, String>> {
        let mut inputs = BTreeMap::new();
        for folder in [format!("guest/{policy}"), "guest/sdk".to_owned()] {
            self.files(&self.root.join(&folder), &mut inputs)?;
        }

        let manifest: RootManifest = self.read_toml("Cargo.toml")?;
        for (name, table) in [
            ("profile.guest", &manifest.profile.guest),
            ("profile.release", &manifest.profile.inherited()),
            ("workspace.package", &manifest.workspace.package),
        ] {
            if !table.is_empty() {
                inputs.insert(format!("Cargo.toml [{name}]"), sha256(&serde_json::to_vec(table)?));
            }
        }
        Ok(inputs)
    }

    fn read_toml<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let text = fs::read_to_string(self.root.join(path)).with_context(|| format!("reading {path}"))?;
        toml::from_str(&text).with_context(|| format!("in {path}"))
    }

    fn files(&self, folder: &Path, into: &mut BTreeMap<String, String>) -> Result<()> {
        for entry in fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))? {
            let path = entry?.path();
            if path.is_dir() {
                if !path.ends_with("scenarios") {
                    self.files(&path, into)?;
                }
            } else if path.extension().is_some_and(|e| ["rs", "toml"].iter().any(|known| e == *known)) {
                let name = path.strip_prefix(&self.root)?.to_string_lossy().replace('\\', "/");
                into.insert(name, sha256(&fs::read(&path)?));
            }
        }
        Ok(())
    }

    /// Resolved dependencies of a policy with their checksums, from `Cargo.lock`.
    pub fn dependencies(&self, policy: &str) -> Result<BTreeMap<String, String>> {
        let lock = self.read_toml::<LockFile>("Cargo.lock")?.package;
        let mut found = BTreeMap::new();
        let mut next = Vec::new();
        // Only the manifests distinguish dev-dependencies. The lock file does not.
        for member in [policy, "sdk"] {
            let manifest: Dependencies = self.read_toml(&format!("guest/{member}/Cargo.toml"))?;
            next.extend(manifest.names().into_iter().flat_map(|name| direct_references(&lock, name)));
        }
        while let Some(reference) = next.pop() {
            let candidates: Vec<_> = lock.iter().filter(|package| package.is(&reference)).collect();
            ensure!(!candidates.is_empty(), "Cargo.lock has no package {reference}");
            for package in candidates {
                let Some(checksum) = &package.checksum else { continue };
                if found.insert(format!("{} {}", package.name, package.version), checksum.clone()).is_none() {
                    next.extend(package.dependencies.iter().cloned());
                }
            }
        }
        Ok(found)
    }
}

/// SHA-256 as hex.
pub fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Sorted, so that its hash does not depend on the order of the keys.
type Table = BTreeMap<String, Value>;

/// The parts of the root manifest that a policy's code depends on.
#[derive(Deserialize)]
struct RootManifest {
    profile: Profiles,
    workspace: WorkspaceTable,
}

#[derive(Deserialize)]
struct WorkspaceTable {
    package: Table,
}

#[derive(Deserialize)]
struct Profiles {
    guest: Table,
    release: Table,
}

impl Profiles {
    /// The release profile's settings that the guest profile does not override. `package` is for the host's build.
    fn inherited(&self) -> Table {
        let mut settings = self.release.clone();
        settings.retain(|key, _| key != "package" && !self.guest.contains_key(key));
        settings
    }
}

/// The dependencies of a crate or of one of its targets, except dev-dependencies.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Dependencies {
    dependencies: Table,
    build_dependencies: Table,
    target: BTreeMap<String, Dependencies>,
}

impl Dependencies {
    fn names(self) -> Vec<String> {
        let own = self.dependencies.into_keys().chain(self.build_dependencies.into_keys());
        own.chain(self.target.into_values().flat_map(Dependencies::names)).collect()
    }
}

#[derive(Deserialize)]
struct LockFile {
    package: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    checksum: Option<String>,
    #[serde(default)]
    dependencies: Vec<String>,
}

impl Package {
    /// The lock file refers to a package by its name, and by its version too when the name is ambiguous.
    fn is(&self, reference: &str) -> bool {
        let mut words = reference.split(' ');
        words.next() == Some(self.name.as_str()) && words.next().is_none_or(|version| version == self.version)
    }
}

/// How workspace members refer to a package. Other packages may use other versions of it.
fn direct_references(lock: &[Package], name: String) -> Vec<String> {
    let members = lock.iter().filter(|package| package.checksum.is_none());
    let references = members.flat_map(|member| &member.dependencies);
    let versioned: Vec<_> = references.filter(|it| it.starts_with(&format!("{name} "))).cloned().collect();
    if versioned.is_empty() { vec![name] } else { versioned }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dev_dependencies_are_left_out() {
        let manifest = "[a]\nx = 1 # why\n\n[dependencies]\none.workspace = true\ntwo = \"2\"\n\
                        [target.'cfg(x)'.dependencies]\nthree = {}\n[dev-dependencies]\nfour = \"4\"\n";
        let dependencies: Dependencies = toml::from_str(manifest).expect("a manifest");
        assert_eq!(dependencies.names(), ["one", "two", "three"]);
    }

    #[test]
    fn only_inherited_release_settings_are_inputs() {
        let profiles = "[release]\nlto = false\ndebug = 1\npackage.a.debug = 0\n[guest]\nlto = true\n";
        let profiles: Profiles = toml::from_str(profiles).expect("profiles");
        assert_eq!(Vec::from_iter(profiles.inherited().into_keys()), ["debug"]);
    }

    #[test]
    fn finds_policies_inputs_and_dependencies() {
        let workspace = Workspace::default();
        assert!(workspace.policies().expect("policies").contains(&"least-ratio".to_owned()));
        let inputs = workspace.inputs("least-ratio").expect("inputs");
        for path in ["guest/sdk/src/bindings/policy.rs", "guest/least-ratio/src/lib.rs"] {
            assert!(inputs.contains_key(path), "{path}");
        }
        let dependencies = workspace.dependencies("least-ratio").expect("dependencies");
        assert!(dependencies.keys().any(|name| name.starts_with("wit-bindgen ")));
        assert!(
            !dependencies.keys().any(|name| name.starts_with("proptest ")),
            "tests are not in the component"
        );
    }
}
