//! Rules that would not hold, and scenarios that would not notice.

use super::settings::post;
use crate::harness::operator::{expect_on, start};
use crate::harness::{CLIENT_PORT, Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::prebuilt;
use headwater_node_metadata::decision::{Config, Settings};
use headwater_node_metadata::{Command, Outcome};
use serde_json::json;

const READ_ONLY: &str = "[[route]]\nprefix = '/a/'\noperations = ['read']\naction = 'reject'\n";
/// Each file, with the line and the remedy of its error.
const MISTAKES: [(&str, &str, &str); 5] = [
    ("[[route]]\nprefix = '/t/'\n[[route]]\nprefix = '/t/private/'\naction = 'reject'\n", "line 3", "move"),
    ("\n[[place]]\nprefix = '/t/{tenant}/'\ntogether = true\n", "line 3", "pattern"),
    ("[[route]]\nprefix = '/audit/ '\naction = 'reject'\n", "line 1", "remove it"),
    (
        "[[place]]\nprefix = '/eu/'\nrequire.region = 'eu'\n[[place]]\nprefix = '/eu/rooms/'\ntogether = true\n",
        "line 4",
        "require",
    ),
    (READ_ONLY, "line 1", "add \"tail\""),
];

async fn offline(cluster: &Cluster, line: &str, code: u8, texts: &[&str]) -> Result<()> {
    let output = cluster.run_command(&Vec::from_iter(line.split(' '))).await?;
    let printed = format!("{}{}", output.stdout, output.stderr);
    ensure!(output.code == code && texts.iter().all(|text| printed.contains(text)), "{line}: {output:?}");
    Ok(())
}

#[test]
fn rules_that_would_not_hold_fail_with_their_line_and_a_remedy() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.command(1, &["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        let case = "nodes = [{ id = 1 }]\nplace = [{ name = 'a', stream = '/a', expect = 1 }]";
        cluster.write_operator_file("scenarios/a.toml", case)?;

        for (rules, line, remedy) in MISTAKES {
            cluster.write_operator_file("rules.toml", rules)?;
            for command in ["policy check rules.toml", "policy test rules.toml"] {
                offline(cluster, command, 1, &[line, remedy]).await?;
            }
            expect_on(cluster, 1, "policy deploy rules.toml --force", 1, &[line, remedy]).await?;

            let refusal = post(cluster, "activate", json!({ "digest": "rules", "config": rules }), 422).await;
            ensure!(refusal.to_string().contains(line), "{refusal}");
        }
        Ok(())
    });
}

#[test]
fn a_stored_configuration_with_such_a_rule_still_loads() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.command(1, &["policy", "deploy", "builtin:rules"]).await?;
        let metadata = cluster.parts(1).metadata.clone();
        let view = metadata.view();
        let settings = Settings { config: Config::new(READ_ONLY), ..view.policy_settings().clone() };
        let activation =
            Command::ActivateConfigured { policy: view.active_policy().policy, settings, after: None };
        ensure!(matches!(metadata.propose(activation).await, Ok(Outcome::Applied(_))));
        drop((metadata, view));

        cluster.stop(1).await;
        cluster.restart(1).await?;
        cluster.client().get(url(1, "/a/b")).send().await?.expect(403)?;

        // Its failure mode can be changed without a new file.
        expect_on(cluster, 1, "policy activate rules --on-failure fallback", 0, &[]).await.map(drop)
    });
}

#[test]
fn a_scenario_gets_the_host_and_the_path_that_a_node_would_pass() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.write_operator_file("probe.wasm", prebuilt("probe")?)?;
        cluster.write_operator_file("config", "echo /echo")?;
        expect_on(cluster, 1, "policy deploy probe.wasm --config config", 0, &[]).await?;

        let seen = "path=/echo host=api.example ";
        let mut socket = cluster.socket(1, CLIENT_PORT).await?;
        socket.send(b"GET /%65cho HTTP/1.1\r\nHost: API.example:8443\r\n\r\n".to_vec()).await?;
        let head = socket.head().await?;
        let body = String::from_utf8(socket.body(&head).await?)?;
        ensure!(body.contains(seen), "{body}");

        let case = format!(
            "[[route]]\nname = 'a'\nhere = 1\noperation = 'read'\nownership = 'unplaced'\n\
             request = {{ path = '/%65cho', host = 'API.example:8443' }}\nexpect = {{ reject = 403 }}\n\
             reason = '{seen}'"
        );
        cluster.write_operator_file("case.toml", case)?;
        offline(cluster, "policy test probe.wasm case.toml --config config", 0, &["1 of 1"]).await
    });
}

#[test]
fn a_scenario_in_a_subdirectory_runs() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let case = |expected| {
            format!("nodes = [{{ id = 1 }}]\nplace = [{{ name = 'a', stream = '/a', expect = {expected} }}]")
        };
        cluster.write_operator_file("rules.toml", "# No rules")?;
        cluster.write_operator_file("scenarios/passes.toml", case("1"))?;
        cluster.write_operator_file("scenarios/eu/fails.toml", case("'refused'"))?;

        offline(cluster, "policy test rules.toml", 1, &["eu/fails.toml"]).await?;
        expect_on(cluster, 1, "policy deploy rules.toml", 1, &["eu/fails.toml"]).await.map(drop)
    });
}
