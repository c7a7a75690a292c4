//! The official producer with its default of five batches in flight, through nodes that have no streams.

use crate::common::{ENTRY, FORWARDS, start_both_ways};
use crate::program::Program;
use anyhow::ensure;
use headwater_harness::run;
use serde_json::Value;

const NUMBERS: u64 = 1_000;

#[test]
fn htp_09_the_official_producer_has_five_batches_in_flight_and_loses_none() {
    run(async {
        let cluster = start_both_ways().await?;
        for (entry, stream) in [(ENTRY, "/pipelined/redirected"), (FORWARDS, "/pipelined/relayed")] {
            let url = cluster.url(entry, stream);
            let said = Program::node("pipelined.js", &[&url, &NUMBERS.to_string()])?.result().await?;
            println!("{stream}: {said}");
            ensure!(said["errors"].as_array().is_some_and(Vec::is_empty), "{said}");
            ensure!(said["together"] == 5, "{said}");
            // A batch that overtakes others waits for them. Whether they arrive in time depends on the machine.
            ensure!(said["unheld"] == 0, "{said}");
            let all = if entry == ENTRY { &said["sent"] } else { &Value::from(0) };
            ensure!(said["redirected"] == *all, "{said}");
            let expected = Value::from((0..NUMBERS).collect::<Vec<_>>());
            for node in cluster.nodes() {
                let read = cluster.client().read_all(&node.url(stream)).await?;
                let read: Value = serde_json::from_slice(&read)?;
                ensure!(read == expected, "node {} gives {read}", node.id());
            }
        }
        Ok(())
    });
}
