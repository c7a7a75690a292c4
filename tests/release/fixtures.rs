//! The releases, access to their fixtures, and the guard against changing them.

use anyhow::{Context, Result, ensure};
use headwater_node_metadata::version::{V14, V15, V16, V17, V18, V19, V20, V21, V22};
use headwater_node_policy::digest_of;
use serde::de::DeserializeOwned;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy)]
pub struct Release {
    /// Also the name of the fixture directory.
    pub commit: &'static str,
    /// What its binary calls itself.
    pub version: &'static str,
    /// The cluster version of the recorded data.
    pub cluster_version: u32,
    /// When the database of its recording started, in Unix microseconds, if its metadata says so.
    pub database_started: Option<u64>,
    /// The SHA-256 of `SHA256SUMS`. A release does not change, so neither does this.
    checksums: &'static str,
}

pub const RELEASE_089F542: Release = Release {
    commit: "089f542",
    version: "0.1.0",
    cluster_version: V14,
    database_started: None,
    checksums: "3fb1b45b583b9911743380ec0b00ed50ba0b7be6571b0f2442c8b6754e2d0cc9",
};

pub const RELEASE_3B67E78: Release = Release {
    commit: "3b67e78",
    version: "0.1.0",
    cluster_version: V15,
    database_started: None,
    checksums: "60118be2a9b5526b6f5cc2012d5a240d693d84f7b1b2fc2b01ac2d4989f8b195",
};

pub const RELEASE_D5EEC1CB: Release = Release {
    commit: "d5eec1cb",
    version: "0.1.0",
    cluster_version: V16,
    database_started: None,
    checksums: "3e0c32703ef1d916e50ad717480a8b31d9bd09f333b6858277f400e285a101c1",
};

pub const RELEASE_F6034DE6: Release = Release {
    commit: "f6034de6",
    version: "0.1.1",
    cluster_version: V17,
    database_started: Some(1_798_551_120_936_823),
    checksums: "47ddbf55767474764dd1664e3615adde5fd71adce225a65d91d46374f33305e0",
};

pub const RELEASE_DA8F3764: Release = Release {
    commit: "da8f3764",
    version: "0.1.2",
    cluster_version: V18,
    database_started: None,
    checksums: "ae84d9bef1ca96e21d5524d9194a27defc9e6812ac68e974b46ba9a56d518540",
};

pub const RELEASE_E64C2242: Release = Release {
    commit: "e64c2242",
    version: "0.1.3",
    cluster_version: V19,
    database_started: None,
    checksums: "53cf08cee96054b24c09b39574c973ce99ac65eecdf1bacbc13c246b0d6f4710",
};

pub const RELEASE_7075317B: Release = Release {
    commit: "7075317b",
    version: "0.1.4",
    cluster_version: V20,
    database_started: None,
    checksums: "6a93ddd94cae1fda29faac85b4885e6ae2b41b7e7ee582ab26e8702fd42c82dd",
};

pub const RELEASE_C0FCA0AA: Release = Release {
    commit: "c0fca0aa",
    version: "0.1.5",
    cluster_version: V20,
    database_started: None,
    checksums: "2388c1b82e129ee19c7f75334f6eb30d34294aa95b65eb908c58c6ef7d5b26cf",
};

pub const RELEASE_0DD7ACE6: Release = Release {
    commit: "0dd7ace6",
    version: "0.1.6",
    cluster_version: V20,
    database_started: None,
    checksums: "fbf71e6e262dc7fa1270aebf95ad28902e5c42b56de906aa23478b089e1804ae",
};

pub const RELEASE_2E83B061: Release = Release {
    commit: "2e83b061",
    version: "0.1.7",
    cluster_version: V21,
    database_started: None,
    checksums: "a41fcb419325706650c329ff3215d6f297373d904b58f20c7a4e4794c3a9338f",
};

pub const RELEASE_B79EBAF6: Release = Release {
    commit: "b79ebaf6",
    version: "0.2.0",
    cluster_version: V22,
    database_started: None,
    checksums: "bb138f39a85c9e75efcf53d011090f40378aa9ab093ed1b7bfa53cb8a227f170",
};

/// The binary of the previous release, which only the long tests have.
pub fn previous_binary() -> Result<PathBuf> {
    let path = std::env::var_os("HEADWATER_TEST_PREVIOUS_BINARY");
    Ok(path.context("no released binary: use `tests/run long upgrade`")?.into())
}

/// Turns functions of a [`Release`] into one test for each of the listed releases.
///
/// `since_COMMIT` ends at `f6034de6`, the last release that recorded every scenario. `until_COMMIT` includes that release.
/// A commit that begins with a digit gets the prefix `r`.
macro_rules! test_releases {
    ($releases:tt: $($test:ident),+ $(,)?) => {
        $(mod $test {
            $crate::fixtures::test_releases!(@$releases $test);
        })+
    };
    (@[$($releases:ident),+] $test:ident) => {
        $($crate::fixtures::test_releases!(@$releases $test);)+
    };
    (@all $test:ident) => {
        $crate::fixtures::test_releases!(@[until_c0fca0aa, r0dd7ace6, r2e83b061, b79ebaf6] $test);
    };
    (@until_c0fca0aa $test:ident) => {
        $crate::fixtures::test_releases!(@[until_7075317b, c0fca0aa] $test);
    };
    (@until_7075317b $test:ident) => {
        $crate::fixtures::test_releases!(@[since_089f542, da8f3764, e64c2242, r7075317b] $test);
    };
    (@since_089f542 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_089f542, RELEASE_089F542);
        $crate::fixtures::test_releases!(@since_3b67e78 $test);
    };
    (@since_3b67e78 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_3b67e78, RELEASE_3B67E78);
        $crate::fixtures::test_releases!(@since_d5eec1cb $test);
    };
    (@since_d5eec1cb $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_d5eec1cb, RELEASE_D5EEC1CB);
        $crate::fixtures::test_releases!(@since_f6034de6 $test);
    };
    (@since_f6034de6 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_f6034de6, RELEASE_F6034DE6);
    };
    (@da8f3764 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_da8f3764, RELEASE_DA8F3764);
    };
    (@e64c2242 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_e64c2242, RELEASE_E64C2242);
    };
    (@r7075317b $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_7075317b, RELEASE_7075317B);
    };
    (@c0fca0aa $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_c0fca0aa, RELEASE_C0FCA0AA);
    };
    (@r0dd7ace6 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_0dd7ace6, RELEASE_0DD7ACE6);
    };
    (@r2e83b061 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_2e83b061, RELEASE_2E83B061);
    };
    (@b79ebaf6 $test:ident) => {
        $crate::fixtures::test_releases!(@one $test, release_b79ebaf6, RELEASE_B79EBAF6);
    };
    (@one $test:ident, $name:ident, $release:ident) => {
        #[tokio::test]
        async fn $name() -> anyhow::Result<()> {
            super::$test($crate::fixtures::$release).await
        }
    };
}
pub(crate) use test_releases;

impl Release {
    pub fn path(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release").join(self.commit).join(name)
    }

    /// Whether it is older than 0.2.0, which rebuilt the shipped policies and changed many defaults.
    pub fn predates_0_2(self) -> bool {
        self.cluster_version < V22
    }

    /// The directory of its components. A release that changed none has no copy of them.
    pub fn policies(self) -> PathBuf {
        let source = match self.commit {
            "da8f3764" => RELEASE_F6034DE6,
            "7075317b" | "c0fca0aa" | "0dd7ace6" | "2e83b061" => RELEASE_E64C2242,
            _ => self,
        };
        source.path("policy")
    }

    pub fn text(self, name: &str) -> Result<String> {
        fs::read_to_string(self.path(name))
            .with_context(|| format!("cannot read fixture {}/{name}", self.commit))
    }

    pub fn jsonl<T: DeserializeOwned>(self, name: &str) -> Result<Vec<T>> {
        self.text(&format!("{name}.jsonl"))?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }
}

test_releases!(all: fixtures_are_unchanged);

async fn fixtures_are_unchanged(release: Release) -> Result<()> {
    let sums = release.text("SHA256SUMS")?;
    for line in sums.lines().chain([format!("{}  SHA256SUMS", release.checksums).as_str()]) {
        let (digest, name) = line.split_once("  ").context("malformed checksum line")?;
        ensure!(
            digest_of(&fs::read(release.path(name))?).to_string() == digest,
            "fixture {name} has changed: restore it and make the code compatible instead"
        );
    }
    Ok(())
}
