//! `doctor` advises a rollback only if that ends the fault and lifts no rule.

use super::mistakes::push_probe;
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::eventually;

const IN_EU: &str = "[[place]]\nprefix = '/eu/'\nrequire.region = 'eu'\n";
const TYPO: &str = "[[place]]\nprefix = '/eu/'\nrequire.region = 'euu'\n";
const BAN: &str = "[[route]]\nprefix = '/audit/'\noperations = ['delete']\naction = 'reject'\n";
const OTHER_RULE: &str = "[[place]]\nprefix = '/audit/'\nrequire.region = 'eu'\n";

/// Starts two nodes, of which the second is in the EU, and forces these configurations on them in turn.
async fn start_after(cluster: &mut Cluster, policy: &str, configs: &[&str]) -> Result<()> {
    start(cluster, 2).await?;
    cluster.command(1, &["label", "2", "region=eu"]).await?;
    cluster.command(1, &["policy", "push", "builtin:rules", "--name", "rules"]).await?;
    push_probe(cluster).await?;
    for stream in ["/audit/a", "/trap"] {
        placed_stream(cluster, 1, stream).await?;
    }

    for config in configs {
        cluster.write_operator_file("config", *config)?;
        expect_on(cluster, 1, &format!("policy activate {policy} --config config --force"), 0, &[]).await?;
    }
    Ok(())
}

async fn is_refused(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.client().create(url(1, name)).await?;
    cluster.client().post(url(1, name)).content_type("text/plain").body("x").follow().await?.expect(503)?;
    Ok(())
}

/// Waits for a problem, checks the advice, and checks that it helps if there is any.
async fn expect_advice(cluster: &Cluster, code: &str, helps: bool) -> Result<()> {
    let texts = [code];
    let report = eventually("the problem", || expect_on(cluster, 1, "doctor", 1, &texts)).await?.stdout;
    let advice = report.split('`').find_map(|text| text.strip_prefix("headwater policy rollback "));
    ensure!(advice.is_some() == helps, "{report}");

    if let Some(arguments) = advice {
        expect_on(cluster, 1, &format!("policy rollback {arguments}"), 0, &[]).await?;
        eventually("the repair", || expect_on(cluster, 1, "doctor", 0, &[])).await?;
    }
    Ok(())
}

fn refusal_after(configs: &[&str], helps: bool) {
    scenario(async |cluster| {
        start_after(cluster, "rules", configs).await?;
        is_refused(cluster, "/eu/a").await?;
        expect_advice(cluster, "streams_refused", helps).await
    });
}

#[test]
fn a_rollback_is_advised_for_a_typo_in_the_last_activation() {
    refusal_after(&[&format!("{IN_EU}{BAN}"), &format!("{TYPO}{BAN}")], true);
}

#[test]
fn an_advised_rollback_is_refused_after_a_later_ban() {
    scenario(async |cluster| {
        start_after(cluster, "rules", &[IN_EU, TYPO]).await?;
        is_refused(cluster, "/eu/a").await?;
        let texts = ["headwater policy rollback"];
        let report = eventually("the advice", || expect_on(cluster, 1, "doctor", 1, &texts)).await?.stdout;
        let mut commands = report.split('`').filter_map(|text| text.strip_prefix("headwater "));
        let advice = commands.find(|command| command.starts_with("policy rollback")).context("no advice")?;

        cluster.write_operator_file("config", format!("{TYPO}{BAN}"))?;
        expect_on(cluster, 1, "policy activate rules --config config --force", 0, &[]).await?;

        expect_on(cluster, 1, advice, 1, &["nothing was changed"]).await?;
        expect_on(cluster, 1, "policy config", 0, &["/audit/"]).await.map(drop)
    });
}

#[test]
fn a_removed_node_does_not_count_as_newly_permitted() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        cluster.command(1, &["label", "2", "region=eu", "zone=b"]).await?;
        cluster.command(1, &["label", "3", "zone=b"]).await?;
        cluster.command(1, &["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        cluster.write_operator_file("config", IN_EU)?;
        expect_on(cluster, 1, "policy activate rules --config config", 0, &[]).await?;
        placed_stream(cluster, 1, "/eu/a").await?;

        cluster.write_operator_file("config", "[[place]]\nprefix = '/eu/'\nrequire.zone = 'b'\n")?;
        expect_on(cluster, 1, "policy activate rules --config config", 1, &["permits node 3"]).await?;

        cluster.kill(3);
        eventually("the removal", || expect_on(cluster, 1, "remove 3", 0, &[])).await?;
        expect_on(cluster, 1, "policy activate rules --config config", 0, &[]).await.map(drop)
    });
}

#[test]
fn no_rollback_is_advised_if_the_previous_activation_has_the_typo_too() {
    refusal_after(&[IN_EU, TYPO, &format!("{TYPO}# Later")], false);
}

#[test]
fn no_rollback_is_advised_if_it_undoes_a_ban() {
    refusal_after(&[IN_EU, &format!("{TYPO}{BAN}")], false);
}

#[test]
fn no_rollback_is_advised_if_it_lifts_another_rule_of_placement() {
    refusal_after(&[IN_EU, &format!("{TYPO}{OTHER_RULE}")], false);
}

#[test]
fn no_rollback_is_advised_while_the_permitted_node_is_draining() {
    scenario(async |cluster| {
        start_after(cluster, "rules", &[IN_EU]).await?;
        cluster.api(1).post("/admin/nodes/2", &serde_json::json!({ "draining": true })).await?.expect(200)?;
        is_refused(cluster, "/eu/a").await?;
        expect_advice(cluster, "streams_refused", false).await
    });
}

fn failure_after(configs: &[&str], helps: bool) {
    scenario(async |cluster| {
        start_after(cluster, "probe", configs).await?;
        // A node attributes failures to an activation only after its routing has switched.
        sleep_ms(3_000).await;
        cluster.client().head(url(2, "/trap")).send().await?;
        expect_advice(cluster, "policy_failing", helps).await
    });
}

#[test]
fn a_rollback_is_advised_if_the_failed_call_works_with_the_previous_activation() {
    failure_after(&["refuse /banned/", "refuse /banned/\nroute-panic /trap"], true);
}

#[test]
fn no_rollback_is_advised_if_the_call_fails_with_the_previous_activation_too() {
    failure_after(&["route-panic /trap", "route-panic /trap\n# Later"], false);
}

#[test]
fn no_rollback_is_advised_for_a_failure_if_it_undoes_a_ban() {
    failure_after(&["# Harmless", "refuse /audit/\nroute-panic /trap"], false);
}
