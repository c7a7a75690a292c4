//! The copy of the SDK that `headwater policy new` writes into a crate.

/// Embeds files from this package's `sdk/` directory, which links to the originals.
macro_rules! embed {
    ($($path:literal),*) => {
        &[$((concat!("sdk/", $path), include_str!(concat!("../../sdk/", $path)))),*]
    };
}

const SOURCES: &[(&str, &str)] = embed!(
    "LICENSE",
    "src/bindings/console.rs",
    "src/bindings/policy.rs",
    "src/console.rs",
    "src/lib.rs",
    "src/v3/cluster.rs",
    "src/v3/context.rs",
    "src/v3/draw.rs",
    "src/v3/exports.rs",
    "src/v3/labels.rs",
    "src/v3/mod.rs",
    "src/v3/pack.rs",
    "src/v3/panic.rs",
    "src/v3/report.rs",
    "src/v3/spread.rs",
    "src/v3/types.rs",
    "src/v3/writers.rs"
);
const MANIFEST: &str = include_str!("template/sdk.toml.in");

/// Returns the path and contents of each file.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, String)> {
    let files = SOURCES.iter().copied().chain([("sdk/Cargo.toml", MANIFEST)]);
    files.map(|(path, text)| (path, text.to_owned()))
}

#[test]
fn the_manifest_matches_the_workspace() {
    let workspace = include_str!("../../../../Cargo.toml");
    for key in ["edition =", "rust-version =", "license =", "wit-bindgen ="] {
        let line = MANIFEST.lines().find(|line| line.starts_with(key)).unwrap();
        assert!(workspace.contains(line), "{line}");
    }
    let version = MANIFEST.lines().find(|line| line.starts_with("version =")).unwrap();
    assert!(include_str!("../../../../guest/sdk/Cargo.toml").contains(version), "{version}");
}
