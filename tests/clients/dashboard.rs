//! The dashboard in headless Chromium. The scripts in `dashboard/` drive the page and make the assertions.

use crate::program::Program;
use anyhow::{Context, Result, ensure};
use headwater_harness::planted::Fault;
use headwater_harness::{Cluster, eventually, run};
use serde_json::{Value, json};
use std::fs;
use std::time::Instant;

/// A running script. It announces its steps, and each has its own timeout.
struct Script {
    program: Program,
    lines_read: usize,
    step: Value,
}

impl Script {
    fn start(name: &str, cluster: &Cluster, parameters: &[&str]) -> Result<Self> {
        let node = cluster.nodes().first().context("no node")?;
        let (admin, client) = (node.admin(), node.base());
        let arguments = [&[admin.base(), &client], parameters].concat();
        let program = Program::node(&format!("dashboard/{name}.js"), &arguments)?;
        Ok(Self { program, lines_read: 0, step: json!("start") })
    }

    /// Follows the steps until the script prints a line with `key`.
    async fn until(&mut self, key: &str) -> Result<()> {
        loop {
            let (what, index) = (format!("step {}", self.step), self.lines_read);
            let line = self.program.wait_for(&what, |lines| lines.get(index).cloned()).await?;
            self.lines_read += 1;
            if line.get(key).is_some() {
                return Ok(());
            }
            self.step = line["step"].clone();
        }
    }

    async fn finish(mut self) -> Result<()> {
        self.until("done").await?;
        self.program.result().await.map(drop)
    }
}

fn run_script(name: &str, nodes: u64) {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(nodes).slow_eviction().start().await?;
        Script::start(name, &cluster, &[])?.finish().await
    });
}

#[test]
fn a_policy_goes_from_upload_to_rollback() {
    run_script("policy", 3);
}

#[test]
fn the_example_for_rules_separates_tenants() {
    run_script("rules", 2);
}

#[test]
fn an_activation_fails_closed_by_default() {
    run_script("failure-mode", 1);
}

#[test]
fn lifting_a_rule_needs_consent_or_is_reported() {
    run_script("lifting", 2);
}

#[test]
fn a_change_does_not_undo_that_of_a_colleague() {
    run_script("colleague", 1);
}

#[test]
fn a_dialog_shows_a_changed_plan_before_it_runs_it() {
    run_script("plans", 3);
}

#[test]
fn a_configuration_that_was_rolled_back_becomes_a_draft() {
    run_script("rolled-back", 1);
}

#[test]
fn the_activation_dialog_follows_the_nodes_and_counts_the_streams_that_move() {
    run_script("activation", 2);
}

#[test]
fn the_editor_keeps_its_place_and_its_draft() {
    run_script("editor", 2);
}

#[test]
fn routing_decisions_are_listed_as_text() {
    run_script("routes", 2);
}

#[test]
fn streams_are_searched_tailed_as_text_and_transferred() {
    run_script("streams", 2);
}

#[test]
fn history_is_browsed_by_page_and_by_time() {
    run_script("history", 2);
}

#[test]
fn messages_fold_and_are_filtered_and_stay_exact() {
    run_script("messages", 1);
}

#[test]
fn subscriptions_show_their_backlog_and_last_error() {
    run(async {
        // Only node 2 knows the latest appends, and node 1 serves the page.
        let cluster = headwater_harness::cluster!().nodes(2).slots(&[0, 1]).slow_eviction();
        let cluster = cluster.env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1").start().await?;
        Script::start("subscriptions", &cluster, &[])?.finish().await?;
        // The node that did not see an error must ask the other.
        for node in cluster.nodes() {
            eventually("the backlog and the errors", || async {
                let listed = node.command(&["subscriptions"]).await?;
                let expected = [" 0 B ", "webhook responded with 503", "worker"];
                ensure!(expected.iter().all(|text| listed.contains(text)), "{listed}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    });
}

#[test]
fn large_node_ids_are_shown_and_sent_exactly() {
    run(async {
        let ids = ["13594955364557583094", "13594955364557583095"];
        let mut cluster = headwater_harness::cluster!().nodes(0).slow_eviction().prepare().await?;
        for id in ids {
            cluster.add(id.parse()?).await?.start().await?;
        }
        Script::start("ids", &cluster, &ids)?.finish().await
    });
}

#[test]
fn draining_by_keyboard_needs_confirmation() {
    run_script("keyboard", 2);
}

#[test]
fn the_drain_dialog_shows_the_plan_of_a_dry_run() {
    run_script("drain", 2);
}

#[test]
fn busy_streams_are_ranked_and_charts_start_with_the_past() {
    run_script("traffic", 1);
}

#[test]
fn other_origins_are_blocked() {
    run_script("foreign", 1);
}

#[test]
fn a_hundred_nodes_counter_resets_and_stale_data_are_shown() {
    run_script("mocked", 1);
}

#[test]
fn a_read_only_token_disables_actions() {
    run(async {
        let tokens = ["the-admin-token-of-the-dashboard-test", "the-read-only-token-of-the-dashboard-test"];
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().prepare().await?;
        for (flag, token) in ["--admin-token-file", "--admin-read-token-file"].into_iter().zip(tokens) {
            let file = cluster.dir().join(flag.trim_start_matches('-'));
            fs::write(&file, token)?;
            cluster
                .node(1)
                .configure(|settings| settings.args.extend([flag.into(), file.display().to_string()]));
        }
        cluster.node(1).spawn()?;
        // `Node::start` would wait on a route that needs the token.
        eventually("the node", || async { cluster.node(1).admin().ready().await }).await?;
        Script::start("roles", &cluster, &tokens)?.finish().await
    });
}

#[test]
fn the_generated_admin_token_signs_in() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).arg("--auth", "required").start().await?;
        let token = fs::read_to_string(cluster.node(1).settings().data.join("admin-token"))?;
        Script::start("generated-token", &cluster, &[token.trim()])?.finish().await
    });
}

#[test]
fn each_fault_is_shown_until_it_ends() {
    run(async {
        let cluster = headwater_harness::cluster!().peer_proxies().start().await?;
        let file = cluster.dir().join("symptoms.json");
        let (second, third) = (cluster.node(2).admin(), cluster.node(3).admin());
        let parameters = [file.to_str().context("invalid path")?, second.base(), third.base()];
        let mut script = Script::start("faults", &cluster, &parameters)?;
        let mut shows = async |symptoms: Vec<Value>| {
            fs::write(&file, json!(symptoms).to_string())?;
            script.program.signal().await?;
            script.until("shown").await
        };
        shows(Vec::new()).await?;
        for fault in Fault::ALL {
            let planted = fault.plant(&cluster, 1).await?;
            let start = Instant::now();
            let symptoms = planted.symptoms.iter();
            let symptoms =
                symptoms.map(|it| json!({ "observer": it.observer, "code": it.code, "node": it.node }));
            shows(symptoms.collect()).await.with_context(|| format!("{fault:?} is not named"))?;
            println!("{fault:?} was named after {:.1?}", start.elapsed());
            planted.end(&cluster).await?;
            shows(Vec::new()).await.with_context(|| format!("{fault:?} does not clear"))?;
        }
        fs::write(&file, "null")?;
        script.program.signal().await?;
        script.finish().await
    });
}

#[test]
fn the_page_works_under_a_path_prefix() {
    run_script("prefix", 1);
}
