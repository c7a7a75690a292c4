//! The commands for configured policies, from the push to exported failures.

use anyhow::{Context, Result, ensure};
use headwater_harness::{placed_stream, run};
use serde_json::Value;

const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/prebuilt/probe.wasm");
const CONFIG: &str = "panic /bad\r\nroute-panic /lost\r\nrefuse /never";

#[test]
fn a_live_failure_of_a_configured_policy_is_reproduced_offline() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, dir) = (cluster.node(1), tempfile::tempdir()?);
        let file = |name: &str, text: &str| -> Result<String> {
            std::fs::write(dir.path().join(name), text)?;
            Ok(dir.path().join(name).display().to_string())
        };
        let policy = async |args: &[&str]| node.command(&[&["policy"], args].concat()).await;
        let fails = async |args: &[&str], expected: &str| {
            let output = node.try_command(&[&["policy"], args].concat()).await?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(!output.status.success() && text.contains(expected), "{args:?}: {text}");
            Ok(())
        };
        let (config, typo) = (file("config", &format!("\u{feff}{CONFIG}"))?, file("typo", "typo")?);

        fails(&["check", PROBE, "--config", &typo], "invalid configuration: line 1").await?;
        let simulated =
            policy(&["simulate", PROBE, "--config", &config, "--names", "/never/{n}", "--streams", "4"])
                .await?;
        ensure!(simulated.contains("4 streams unplaced"), "{simulated}");
        fails(&["push", "builtin:rulez", "--name", "rules"], "rendezvous").await?;
        policy(&["push", "builtin:highest-id", "--name", "highest"]).await?;
        policy(&["push", PROBE, "--name", "probe"]).await?;
        for command in ["activate", "shadow", "forecast"] {
            fails(&[command, "probe", "--config", &typo], "invalid configuration: line 1").await?;
        }
        fails(&["activate", "probe", "--config", &file("large", &" ".repeat(65537))?], "limit is 65536")
            .await?;
        policy(&["activate", "probe", "--config", &config, "--on-failure", "fallback", "--force"]).await?;

        placed_stream(&cluster, node, "/bad/1").await?;
        placed_stream(&cluster, node, "/lost/1").await?;
        let log = policy(&["log"]).await?;
        ensure!(log.contains("place /bad/1 (FirstUse") && log.contains(".rs:"), "{log}");
        let failures: Vec<Value> = serde_json::from_str(&policy(&["log", "--failures", "--json"]).await?)?;
        for message in ["cannot place /bad/1", "cannot route /lost/1"] {
            let failure =
                failures.iter().find(|it| it["message"].to_string().contains(message)).context(message)?;
            let scenario = policy(&["log", "--export", failure["id"].as_str().context("no id")?]).await?;
            fails(&["test", PROBE, &file("failure.toml", &scenario)?], message).await?;
        }
        fails(&["log", "--export", "0"], "no recent failure").await?;

        let forecast = policy(&["forecast", "probe", "--names", "/bad/{n}", "--streams", "2"]).await?;
        ensure!(forecast.contains("first failure: /bad/1: panicked at"), "{forecast}");
        policy(&["shadow", "probe", "--config", &file("empty", "")?]).await?;
        ensure!(policy(&["list"]).await?.contains("active,shadow"));

        let activated = node.try_command(&["policy", "activate", "probe", "--force"]).await?;
        ensure!(String::from_utf8(activated.stderr)?.contains("rebalance --status"));
        ensure!(policy(&["config"]).await? == CONFIG);
        ensure!(
            serde_json::from_str::<Value>(&policy(&["config", "--json"]).await?)?["on_failure"] == "refuse"
        );
        Ok(())
    });
}
