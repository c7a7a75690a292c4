//! What the host learns from a policy's report, and what it assumes without one.

use super::lifts::deploy_rules;
use super::settings::post;
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::prebuilt;
use serde_json::json;

/// The component that release 0.2.0 embeds, which has no report.
const RELEASED_RULES: &[u8] = include_bytes!("../../../../host/policy/tests/released/rules-0.2.0.wasm");

async fn is_private(cluster: &Cluster, stream: &str) -> Result<bool> {
    let response = cluster.client().get(url(1, &format!("{stream}?offset=-1"))).send().await?.expect(200)?;
    let control = response.header("cache-control").unwrap_or_default();
    ensure!(control.contains("private") || control.contains("public"), "{control}");
    Ok(control.contains("private"))
}

/// Replaces a string of a component with one of the same length.
fn replace(component: &mut [u8], old: &str, new: &str) {
    for start in 0..component.len() - old.len() {
        if component[start..].starts_with(old.as_bytes()) {
            component[start..start + old.len()].copy_from_slice(new.as_bytes());
        }
    }
}

#[test]
fn the_name_rules_does_not_make_the_reads_of_another_policy_public() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        placed_stream(cluster, 1, "/a").await?;

        // This policy calls itself `rules`, and accepts a configuration that is also a file of rules.
        let mut component = prebuilt("probe")?.to_vec();
        replace(&mut component, "probe", "rules");
        replace(&mut component, "alternate", "[[route]]");
        let config = "warn = '''\nreject-header x-deny\nwarn '''\n[[route]]\n";
        cluster.write_operator_file("own.wasm", component)?;
        cluster.write_operator_file("config", config)?;
        expect_on(cluster, 1, "policy deploy own.wasm --config config", 0, &["rules 0."]).await?;

        cluster.client().get(url(1, "/a")).header("x-deny", "1").send().await?.expect(403)?;
        ensure!(is_private(cluster, "/a").await?);
        Ok(())
    });
}

#[test]
fn a_read_is_private_if_its_labels_make_it_depend_on_the_client() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for stream in ["/t/acme/a", "/t/globex/a"] {
            placed_stream(cluster, 1, stream).await?;
        }
        expect_on(cluster, 1, "label /t/acme/ access=restricted", 0, &[]).await?;

        let rules = "[[route]]\nwhen.access = 'restricted'\nclients = '203.0.113.0/24'\naction = 'reject'\n";
        deploy_rules(cluster, rules, "", 0, &[]).await?;
        ensure!(is_private(cluster, "/t/acme/a").await? && !is_private(cluster, "/t/globex/a").await?);
        Ok(())
    });
}

#[test]
fn the_rules_of_an_earlier_release_keep_their_protection() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        placed_stream(cluster, 1, "/a").await?;
        cluster.api(1).put_policy("rules", RELEASED_RULES.into()).await?.expect(201)?;

        let hidden = "[[route]]\nprefix = '/t/'\n[[route]]\nprefix = '/t/private/'\naction = 'reject'\n";
        for (config, expected) in [(hidden, "line 3"), ("[[route]]\nwhen.a = 'b'", "push builtin:rules")] {
            let refusal =
                post(cluster, "activate", json!({ "digest": "rules", "config": config }), 422).await;
            ensure!(refusal.to_string().contains(expected), "{refusal}");
        }

        let ban = "[[route]]\npattern = '/t/*/audit/'\nclients = '203.0.113.0/24'\naction = 'reject'\n";
        cluster.write_operator_file("ban.toml", ban)?;
        expect_on(cluster, 1, "policy activate rules --config ban.toml", 0, &[]).await?;
        ensure!(is_private(cluster, "/a").await?);

        let lift = "admits all requests for `/t/*/audit/` from 203.0.113.0/24";
        deploy_rules(cluster, "# No rules", "", 1, &[lift]).await?;

        deploy_rules(cluster, ban, "", 0, &[]).await?;
        ensure!(!is_private(cluster, "/a").await?);
        Ok(())
    });
}
