//! Rules that depend on the labels of tenants, and their rehearsals.

use super::lifts::deploy_rules;
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_node_metadata::{Command, LabelChange, Outcome};

const ENTERPRISE: &str =
    "[[place]]\nprefix = '/t/'\nwhen = { plan = 'enterprise' }\nsame = ['region', 'pool']\n";
const SHARED: &str =
    "[[place]]\nprefix = '/t/'\nsame = ['region']\nrequire = { pool = 'shared' }\nnodes-per-tenant = 2\n";
const SUSPENDED: &str = "[[route]]\nwhen = { status = 'suspended' }\noperations = ['create', 'append']\n\
                         action = 'reject'\nreason = 'this account is suspended'\n";

async fn label(cluster: &Cluster, arguments: &str) -> Result<()> {
    expect_on(cluster, 1, &format!("label {arguments}"), 0, &[]).await.map(drop)
}

async fn start_with_plans(cluster: &mut Cluster) -> Result<()> {
    start(cluster, 3).await?;
    for node in ["1 region=eu pool=shared", "2 region=eu pool=acme", "3 region=us pool=shared"] {
        label(cluster, node).await?;
    }
    deploy_rules(cluster, &[ENTERPRISE, SHARED, SUSPENDED].concat(), "", 0, &["rehearsal passed"]).await
}

#[test]
fn rules_place_and_reject_by_the_labels_of_a_tenant() {
    scenario(async |cluster| {
        start_with_plans(cluster).await?;
        label(cluster, "/t/acme/ plan=enterprise region=eu pool=acme").await?;
        label(cluster, "/t/globex/ plan=pro region=us").await?;
        assert_eq!(placed_stream(cluster, 1, "/t/acme/a").await?, 2);
        assert_eq!(placed_stream(cluster, 1, "/t/globex/a").await?, 3);

        let client = cluster.client();
        client.create(url(1, "/t/unknown/a")).await?;
        let append = |stream| client.post(url(1, stream)).content_type("application/octet-stream").body("x");
        let refusal = append("/t/unknown/a").follow().await?.expect(503)?.text();
        ensure!(refusal.contains("needs the label region"), "{refusal}");

        label(cluster, "/t/acme/ status=suspended").await?;
        let rejection = append("/t/acme/a").follow().await?.expect(403)?.text();
        ensure!(rejection.contains("this account is suspended"), "{rejection}");
        client.get(url(1, "/t/acme/a")).follow().await?.expect(200)?;
        client.append(url(1, "/t/globex/a"), "x").await?;

        // The rejection is attributed to its rule.
        expect_on(cluster, 1, "policy routes --json", 0, &["\"rule_line\": 10"]).await.map(drop)
    });
}

#[test]
fn a_rehearsal_notices_a_lifted_suspension_even_if_nobody_is_suspended() {
    scenario(async |cluster| {
        start_with_plans(cluster).await?;
        let placements = [ENTERPRISE, SHARED].concat();
        let lift = "admits appends to and creates of `/` labelled status=suspended, which are rejected now";
        deploy_rules(cluster, &placements, "", 1, &[lift, "--allow-looser"]).await?;

        let exception = format!("{placements}[[route]]\nwhen.plan = 'enterprise'\n{SUSPENDED}");
        deploy_rules(cluster, &exception, "", 1, &["labelled plan=enterprise status=suspended"]).await
    });
}

#[test]
fn a_rehearsal_tries_the_labels_of_tenants_without_streams() {
    scenario(async |cluster| {
        start_with_plans(cluster).await?;
        label(cluster, "/t/acme/ plan=enterprise region=eu pool=acme").await?;
        label(cluster, "/t/globex/ plan=pro region=us status=overdue").await?;
        let file = [ENTERPRISE, SHARED, SUSPENDED].concat();

        let lift = "permits node 1 for `/t/acme/example`";
        deploy_rules(cluster, &[SHARED, SUSPENDED].concat(), "", 1, &[lift]).await?;

        let rooms = "[[place]]\npattern = '/t/*/rooms/'\nwhen.plan = 'pro'\nsame = 'region'\nrequire.pool = 'rooms'\n";
        deploy_rules(cluster, &[rooms, &file].concat(), "", 1, &["/t/globex/rooms/example (if created)"])
            .await?;

        // `plan` is no label that a node needs.
        let gold = file.replace("same = ['region', 'pool']", "same = 'region'\nrequire.pool = 'gold'");
        deploy_rules(cluster, &gold, "", 1, &["no available node has the label pool=gold;"]).await?;

        let stricter = file.replace("= 'suspended'", "= ['suspended', 'overdue']");
        deploy_rules(cluster, &stricter, "", 0, &["rejects appends to and creates of `/t/globex/example`"])
            .await
    });
}

#[test]
fn a_rehearsal_names_its_limit_of_combinations_and_keeps_the_rare_ones() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        label(cluster, "1 tier=basic").await?;
        let metadata = cluster.parts(1).metadata.clone();
        for tenant in 0..300 {
            let plan = if tenant == 299 { "pro" } else { "free" };
            let set =
                [("plan".to_owned(), plan.to_owned()), ("owner".to_owned(), format!("{tenant:03}"))].into();
            let change = LabelChange { prefix: format!("/t/{tenant}"), set, ..LabelChange::default() };
            let command = Command::SetLabels { change, ignored_by: None, basis: None };
            ensure!(matches!(metadata.propose(command).await, Ok(Outcome::Applied(_))));
        }
        drop(metadata);

        // Labels that no rule reads make no combination.
        let by_plan = "[[place]]\nprefix = '/t/'\nwhen.plan = 'pro'\nrequire.tier = 'gold'\n";
        cluster.write_operator_file("rules.toml", by_plan)?;
        let output = expect_on(cluster, 1, "policy deploy rules.toml", 1, &["/t/299/example"]).await?;
        ensure!(!format!("{output:?}").contains("combinations"), "{output:?}");

        let by_owner = format!("{by_plan}[[place]]\nprefix = '/t/'\nwhen.owner = 'none'\n");
        let limit = "placement was tried with only 256 of the 300 combinations of labels in use";
        deploy_rules(cluster, &by_owner, "", 1, &["/t/299/example", limit]).await
    });
}
