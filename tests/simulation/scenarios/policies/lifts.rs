//! Changes that lift a rule: a rehearsal fails on them, and the ways out report them.

use super::difference::{AUDIT, breaks_nothing, rehearse, with_rules};
use super::routes::texts;
use super::settings::{activate, place, post, with_probe};
use crate::harness::operator::{expect_on, placed_stream, start, start_with};
use crate::harness::{Cluster, run, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_node_server::config::Routing;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const EU: &str = "[[place]]\nprefix = '/eu/'\nrequire = { region = 'eu' }\n";
const ADMITS_DELETES: &str = "admits deletes of `/audit/`, which are rejected now: 403 kept";
const ADMITTED_DELETES: &str = "admits deletes of `/audit/`, which were rejected: 403 kept";

async fn policy(cluster: &Cluster, arguments: &str, code: u8, texts: &[&str]) -> Result<()> {
    expect_on(cluster, 1, &format!("policy {arguments}"), code, texts).await.map(drop)
}

pub(super) async fn deploy_rules(
    cluster: &Cluster,
    rules: &str,
    flags: &str,
    code: u8,
    texts: &[&str],
) -> Result<()> {
    cluster.write_operator_file("rules.toml", rules)?;
    policy(cluster, format!("deploy rules.toml {flags}").trim_end(), code, texts).await
}

async fn expect_delete(cluster: &Cluster, stream: &str, status: u16) -> Result<()> {
    cluster.client().delete(url(1, stream)).follow().await?.expect(status).map(drop)
}

#[test]
fn a_swap_does_not_lift_a_ban_unless_it_is_allowed_to() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        placed_stream(cluster, 1, "/audit/a").await?;
        deploy_rules(cluster, AUDIT, "", 0, &["rehearsal passed"]).await?;

        for command in ["deploy builtin:pack", "activate least-ratio", "activate least-ratio --dry-run"] {
            policy(cluster, command, 1, &["rehearsal failed", ADMITS_DELETES, "--allow-looser"]).await?;
        }
        let refusal = post(cluster, "activate", json!({ "digest": "least-ratio" }), 409).await;
        ensure!(refusal.to_string().contains("allow_looser"), "{refusal}");
        expect_delete(cluster, "/audit/a", 403).await?;

        // The flag accepts nothing else.
        let closed = "[[route]]\nprefix = '/audit/'\noperations = ['append']\naction = 'reject'\n";
        deploy_rules(cluster, closed, "--allow-looser", 1, &["rejects appends to `/audit/a`"]).await?;

        policy(cluster, "deploy builtin:pack --allow-looser", 0, &[ADMITS_DELETES]).await?;
        expect_delete(cluster, "/audit/a", 204).await
    });
}

#[test]
fn a_swap_does_not_permit_a_node_even_if_it_chooses_the_same_one() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        cluster.command(1, &["label", "1", "region=eu"]).await?;
        cluster.command(1, &["label", "2", "region=eu", "disk=nvme"]).await?;
        deploy_rules(cluster, EU, "", 0, &[]).await?;
        assert_eq!(placed_stream(cluster, 1, "/eu/a").await?, 1);

        let lift = "permits node 3 for `/eu/a`, which is forbidden now";
        policy(cluster, "deploy builtin:pack", 1, &[lift, "region=eu"]).await?;
        deploy_rules(cluster, &EU.replace("require", "prefer"), "", 1, &[lift]).await?;

        let other_choice = format!("{EU}prefer = {{ disk = 'nvme' }}\n");
        deploy_rules(cluster, &other_choice, "", 0, &["breaks nothing"]).await
    });
}

#[test]
fn the_rules_of_any_policy_are_compared() {
    run(async {
        let cluster = with_probe(601).await;
        place(&cluster, "/a").await;

        for (config, expected) in [
            ("echo /a", "`/a`"),
            ("require-header x-key", "without the header x-key"),
            ("reject-header x-deny", "with the header x-deny"),
            ("only Failover\nrefuse /a", "permits node"),
        ] {
            activate(&cluster, json!({ "config": config })).await;
            let unchanged = post(&cluster, "probe/rehearse", json!({}), 200).await;
            assert!(breaks_nothing(&unchanged) && texts(&unchanged["lifted"]).is_empty(), "{unchanged}");

            let rehearsal = post(&cluster, "probe/rehearse", json!({ "config": "" }), 200).await;
            assert_eq!(rehearsal["passed"], false, "{config}: {rehearsal}");
            assert!(texts(&rehearsal["lifted"]).concat().contains(expected), "{config}: {rehearsal}");
        }
    });
}

#[test]
fn a_required_header_is_tried_without_it_although_it_was_recorded() {
    run(async {
        let cluster = with_probe(602).await;
        activate(&cluster, json!({ "config": "header x-key" })).await;
        cluster.client().put(url(1, "/a")).header("x-key", "1").send().await.unwrap();

        let request = json!({ "config": "require-header x-key" });
        let rehearsal = post(&cluster, "probe/rehearse", request, 200).await;
        assert!(texts(&rehearsal["warnings"]).concat().contains("without the header x-key"), "{rehearsal}");
        assert!(!breaks_nothing(&rehearsal), "{rehearsal}");
    });
}

#[test]
fn a_way_out_acts_and_then_says_what_it_lifted() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        cluster.command(1, &["label", "1", "region=eu"]).await?;
        let lifts = [ADMITTED_DELETES, "permits nodes 2", "which was forbidden: "];

        for command in ["rollback", "activate native"] {
            placed_stream(cluster, 1, "/audit/a").await?;
            deploy_rules(cluster, &format!("{EU}{AUDIT}"), "--force", 0, &[]).await?;
            policy(cluster, command, 0, &lifts).await?;
            expect_delete(cluster, "/audit/a", 204).await?;
        }

        // A node that does not respond delays the report, and fails nothing.
        deploy_rules(cluster, AUDIT, "--force", 0, &[]).await?;
        cluster.pause(if cluster.leader() == Some(3) { 2 } else { 3 });
        let began = Instant::now();
        policy(cluster, "rollback", 0, &[ADMITTED_DELETES]).await?;
        ensure!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
        Ok(())
    });
}

#[test]
fn a_report_that_runs_out_of_time_does_not_fail_a_rollback() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        placed_stream(cluster, 1, "/audit/a").await?;
        deploy_rules(cluster, AUDIT, "", 0, &[]).await?;

        cluster.fail_point(1, "policy.lifted", "pause");
        let began = Instant::now();
        policy(cluster, "rollback", 0, &["cannot tell which rules the change has lifted"]).await?;
        ensure!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
        expect_delete(cluster, "/audit/a", 204).await
    });
}

#[test]
fn a_new_rejection_names_the_streams_without_a_recent_request() {
    run(async {
        let mut cluster = with_rules(603, 1, "").await;
        for number in 0..19 {
            cluster.create(1, &format!("/audit/{number}")).await;
        }
        cluster.stop(1).await;
        cluster.start(1).await;

        let rehearsal = rehearse(&cluster, AUDIT).await;
        let warnings = texts(&rehearsal["warnings"]).concat();
        assert!(warnings.contains("rejects deletes of 19 streams below `/audit/`"), "{rehearsal}");
        assert!(rehearsal["passed"] == true && !breaks_nothing(&rehearsal), "{rehearsal}");
    });
}

#[test]
fn a_dropped_route_changes_nothing_if_the_nodes_forward_anyway() {
    scenario(async |cluster| {
        start_with(cluster, 2, |config| config.client.routing = Routing::Forward).await?;
        deploy_rules(cluster, "[[route]]\naction = 'forward'", "", 0, &[]).await?;
        let other = 3 - placed_stream(cluster, 1, "/a").await?;
        cluster.client().get(url(other, "/a")).send().await?.expect(200)?;

        let rehearsal = rehearse(cluster, "").await;
        let requests = &rehearsal["difference"]["requests"];
        ensure!(requests["unchanged"] == rehearsal["requests"] && breaks_nothing(&rehearsal), "{rehearsal}");
        Ok(())
    });
}

#[test]
fn a_policy_that_refuses_unknown_tenants_deploys_on_an_empty_cluster() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        super::mistakes::push_probe(cluster).await?;
        cluster.write_operator_file("config", "lowest /acme/\nrefuse /")?;
        let texts = ["rehearsal passed", "refuses `/example` (made up)"];
        policy(cluster, "activate probe --config config", 0, &texts).await?;
        placed_stream(cluster, 1, "/acme/a").await.map(drop)
    });
}
