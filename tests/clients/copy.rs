//! `headwater copy`, between a cluster and the real reference server. The scenarios are in `copy/`.

use anyhow::{Context, ensure};
use headwater_harness::{chaos, run};
use std::path::Path;
use tokio::process::Command;

/// Runs a script, which asserts by itself, against a cluster of this size.
fn check(script: &str, nodes: u64) {
    run(async {
        let builder = headwater_harness::cluster!().nodes(nodes).slow_eviction();
        let cluster =
            builder.each(|settings| settings.args.push("--allow-listing".to_owned())).start().await?;
        let mut program = Command::new("node");
        program.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/copy").join(script));
        program.arg(env!("CARGO_BIN_EXE_headwater")).arg(cluster.node(1).base()).arg(cluster.dir());
        program.arg(chaos::seed().to_string()).env("HEADWATER_ADMIN_URL", cluster.node(1).admin().base());
        let output = program.kill_on_drop(true).output().await.context("cannot run node")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success() && output.stdout.ends_with(b"\"passed\"\n"),
            "{}: {errors}",
            output.status
        );
        Ok(())
    });
}

#[test]
fn a_thousand_live_streams_survive_two_kills() {
    check("live.js", 1);
}

#[test]
fn a_prefix_is_copied_and_followed_out_of_a_cluster() {
    check("leaving.js", 2);
}

#[test]
fn mistakes_are_refused_and_change_nothing() {
    check("mistakes.js", 1);
}

#[test]
fn broken_requests_and_rival_runs_store_nothing_twice() {
    check("faults.js", 1);
}

#[test]
fn more_small_streams_than_large_ones_are_copied_at_a_time() {
    check("parallel.js", 1);
}

#[test]
fn the_last_append_closes_the_copy() {
    check("closing.js", 1);
}

#[test]
fn each_token_reaches_only_its_side() {
    check("tokens.js", 1);
}

#[test]
fn success_means_equal_streams_after_random_changes() {
    check("changes.js", 1);
}

#[test]
fn copies_expire_only_with_their_sources() {
    check("expiry.js", 1);
}

#[test]
fn retention_and_unusual_names_are_kept_or_reported() {
    check("settings.js", 1);
}

#[test]
fn close_reasons_are_kept_and_timers_are_not() {
    check("reasons.js", 1);
}

#[test]
fn the_guides_steps_for_npm_and_yjs_work() {
    check("guide.js", 1);
}
