//! The official `@durable-streams` packages, through a node that forwards to the owner.

use crate::program::Program;
use anyhow::ensure;
use headwater_harness::run;
use serde_json::{Value, json};

fn check(script: &str, expected: &Value) {
    run(async {
        let builder = headwater_harness::cluster!().nodes(2).slots(&[1, 0]).slow_eviction();
        let cluster = builder.arg("--routing", "forward").start().await?;
        let (entry, owner) = (cluster.node(2).base(), cluster.node(1).base());
        let result = Program::node(&format!("ecosystem/{script}"), &[&entry, &owner])?.result().await?;
        ensure!(result == *expected, "{result}");
        Ok(())
    });
}

#[test]
fn yjs_documents_load_after_repeated_compaction() {
    check("yjs.js", &json!({ "loaded": 10 }));
}

#[test]
fn state_collections_preload_and_follow_changes() {
    let stock = json!({ "preloaded": { "bolt": 1, "nut": 2 }, "live": { "bolt": 5 } });
    check("state.js", &json!({ "sse": stock, "long-poll": stock }));
}

#[test]
fn ai_sdk_responses_stream_and_resume() {
    check("aisdk.js", &json!({ "live": "one, two", "resumed": "one, two" }));
}

#[test]
fn client_without_live_mode_reads_to_the_tail() {
    check("catch-up.js", &json!([30_000, 30_000]));
}
