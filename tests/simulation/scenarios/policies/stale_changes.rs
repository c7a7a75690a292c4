//! A change applies only to the activation on which it was judged.

use super::difference::{AUDIT, with_rules};
use super::settings::{get, post};
use crate::harness::operator::{expect_on, start};
use crate::harness::{Cluster, run, sleep_ms};
use crate::scenarios::scenario;
use headwater_harness::prebuilt;
use serde_json::{Value, json};

const CHANGED: &str = "the active policy or its configuration has changed";

async fn settings(cluster: &Cluster) -> Value {
    get(cluster, "/admin/policies").await["settings"].take()
}

#[test]
fn another_configuration_of_the_same_component_refuses_a_change() {
    run(async {
        let cluster = with_rules(611, 1, "# first").await;
        let judged = settings(&cluster).await["version"].take();
        post(&cluster, "activate", json!({ "digest": "rules", "config": AUDIT }), 200).await;

        for (action, request) in [
            ("activate", json!({ "digest": "rules", "config": "# draft", "replaces": judged })),
            ("activate", json!({ "digest": "native", "replaces": judged })),
            ("rollback", json!({ "replaces": judged })),
        ] {
            let refusal = post(&cluster, action, request, 409).await;
            assert!(refusal.to_string().contains(CHANGED), "{refusal}");
        }

        let current = settings(&cluster).await;
        assert_eq!(current["config"], AUDIT);
        let active = post(&cluster, "rollback", json!({ "replaces": current["version"] }), 200).await;
        assert_eq!(active["settings"]["config"], "# first");
    });
}

#[test]
fn an_activation_after_the_rehearsal_stops_a_deployment() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        expect_on(cluster, 1, "policy deploy builtin:rules", 0, &[]).await?;

        // The command activates by digest, and the colleague by name.
        let pack = headwater_node_policy::digest_of(&prebuilt("pack")?);
        let point = format!("policy.activate.{pack}");
        cluster.fail_point(1, &point, "pause");
        let colleague = async {
            while cluster.hits(1, &point) == 0 {
                sleep_ms(10).await;
            }
            post(cluster, "activate", json!({ "digest": "rules", "config": AUDIT }), 200).await;
            cluster.fail_point(1, &point, "off");
        };

        let (deployed, ()) =
            tokio::join!(expect_on(cluster, 1, "policy deploy builtin:pack", 1, &[]), colleague);
        let stderr = deployed?.stderr;
        assert!(stderr.contains(CHANGED) || stderr.contains("activated at the same time"), "{stderr}");
        assert_eq!(settings(cluster).await["config"], AUDIT);
        Ok(())
    });
}
