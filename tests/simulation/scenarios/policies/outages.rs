//! The outages of a rehearsal, through the admin API. `workloads/outages.rs` compares them with real ones.

use super::settings::{get, post};
use crate::harness::{Cluster, run, until};
use headwater_node_metadata::{Command, Needs, Outcome};
use http::Method;
use serde_json::{Value, json};

const ZONE_A: &str = "[[place]]\nprefix = '/s/'\nrequire.zone = 'a'";
const ZONE_B: &str = "[[place]]\nprefix = '/s/'\nrequire.zone = 'b'";

/// Nodes 1 and 4 are in zone a. Each node has three streams, and `rules` is stored.
async fn four_nodes(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed);
    cluster.start_in_zones("abca").await;
    cluster.wait_for_spread().await;
    until(|| cluster.parts(1).metadata.view().choices().len() == 4).await;
    for number in 0..12 {
        let path = format!("/s/{number}");
        cluster.create(1, &path).await;
        cluster.append(1, &path, "x").await;
    }
    let put = Command::PutPolicy {
        name: "rules".into(),
        version: "1".into(),
        needs: Needs { labels: true, load: false },
        component: headwater_node_policy::shipped::get("rules").unwrap().into(),
    };
    assert!(matches!(cluster.parts(1).metadata.propose(put).await, Ok(Outcome::Applied(_))));
    cluster
}

/// Each outage as `LOST: STRANDED, PERCENT OF THE BUSIEST`.
fn figures(response: &Value) -> Vec<String> {
    let mut figures = Vec::new();
    for outage in response["outages"].as_array().unwrap() {
        let percent = outage["busiest"]["share"].as_f64().unwrap_or(0.0) * 100.0;
        figures.push(format!("{}: {}, {percent:.0}", outage["lost"].as_str().unwrap(), outage["stranded"]));
    }
    figures
}

#[test]
fn outages_are_warnings_unless_they_must_be_survived() {
    run(async {
        let cluster = four_nodes(181).await;
        let even = post(&cluster, "least-ratio/preview", json!({}), 200).await;
        let nodes = ["node 1: 0, 33", "node 2: 0, 33", "node 3: 0, 33", "node 4: 0, 33"];
        assert_eq!(figures(&even)[..4], nodes);
        assert_eq!(figures(&even)[4..], ["zone a: 0, 50", "zone b: 0, 33", "zone c: 0, 33"]);

        let warned = post(&cluster, "rules/rehearse", json!({ "config": ZONE_A }), 200).await;
        let nodes = ["node 1: 0, 100", "node 2: 0, 50", "node 3: 0, 50", "node 4: 0, 100"];
        assert_eq!(figures(&warned)[..4], nodes);
        assert_eq!(figures(&warned)[4..], ["zone a: 12, 0", "zone b: 0, 50", "zone c: 0, 50"]);
        assert_eq!(warned["passed"], true);
        assert!(warned["outages"][4]["examples"][0]["reason"].as_str().unwrap().contains("zone=a"));

        for (config, survive, passes) in
            [(ZONE_A, "node", true), (ZONE_A, "zone", false), (ZONE_B, "node", false), ("", "zone", true)]
        {
            let request = json!({ "config": config, "survive": survive });
            let verdict = post(&cluster, "rules/rehearse", request, 200).await;
            assert_eq!(verdict["passed"], passes, "{verdict}");
            assert_eq!(verdict["scenario"].is_null(), passes, "{verdict}");
        }
        let before = get(&cluster, "/admin/policies").await["active"].take();
        post(&cluster, "activate", json!({ "digest": "rules", "config": ZONE_A, "survive": "zone" }), 409)
            .await;
        assert_eq!(get(&cluster, "/admin/policies").await["active"], before);

        // The streams are still on nodes that the rules forbid, which must not hide the outage.
        post(&cluster, "activate", json!({ "digest": "rules", "config": ZONE_A, "survive": "node" }), 200)
            .await;
        let again = post(&cluster, "rules/rehearse", json!({ "survive": "zone" }), 200).await;
        assert_eq!(again["regressions"][0]["kind"], "stranded");
        assert_eq!(again["regressions"][0]["count"], 12);
        assert_eq!(again["outages"][4]["ends_probation"], false, "the active policy does no better");
    });
}

#[test]
fn the_outage_that_a_rehearsal_names_ends_a_probation() {
    run(async {
        let mut cluster = four_nodes(182).await;
        let rehearsal = post(&cluster, "rules/rehearse", json!({ "config": ZONE_B }), 200).await;
        let outages = rehearsal["outages"].as_array().unwrap();
        let ending = outages.iter().filter(|outage| outage["ends_probation"] == true);
        assert_eq!(Vec::from_iter(ending.map(|outage| outage["lost"].clone())), ["node 2", "zone b"]);

        let previous = cluster.parts(1).metadata.view().active_policy().policy;
        post(&cluster, "activate", json!({ "digest": "rules", "config": ZONE_B, "probation": "1h" }), 200)
            .await;
        cluster.stop(2).await;
        for number in 0..12 {
            cluster.follow_retrying(1, Method::POST, &format!("/s/{number}"), "x").await;
        }
        until(|| cluster.parts(1).metadata.view().active_policy().policy == previous).await;
    });
}
