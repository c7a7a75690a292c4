//! Runs the official suite on clusters that mix this build with the previous release: `tests/run long upgrade`.

use crate::{ENTRY, through};
use std::path::PathBuf;

/// Node 1 runs the release, so the cluster starts at its version. Either build owns half of the streams.
fn through_a_mixed_cluster(released: &'static [u64]) {
    let previous = std::env::var_os("HEADWATER_TEST_PREVIOUS_BINARY");
    let previous = PathBuf::from(previous.expect("no released binary: use `tests/run long upgrade`"));
    let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]).arg("--routing", "forward");
    let cluster = cluster
        .each(move |settings| settings.binary = released.contains(&settings.id).then(|| previous.clone()));
    headwater_harness::run(through(ENTRY, cluster, |redirects, forwards| {
        redirects == 0.0 && forwards > 300.0
    }));
}

#[test]
#[ignore = "long"]
fn the_official_suite_through_this_build() {
    through_a_mixed_cluster(&[1]);
}

#[test]
#[ignore = "long"]
fn the_official_suite_through_the_release() {
    through_a_mixed_cluster(&[1, ENTRY]);
}
