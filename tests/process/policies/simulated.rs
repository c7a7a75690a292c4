//! Tries a policy against a cluster's traffic before it is active: the preview, a replay and warnings.

use anyhow::{Context, Result, ensure};
use headwater_harness::{eventually, placed_stream, run};
use serde_json::{Value, json};

const FOLLOW: &str = "[[place]]\nprefix = '/live/'\nfollow-writers = true\n";
const GPU: &str = "[[place]]\nprefix = '/gpu/'\nrequire.kind = 'gpu'\n";

#[test]
fn a_preview_and_a_replay_agree_and_activation_warns() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let (node, dir) = (cluster.node(1), tempfile::tempdir()?);
        let file = |name: &str, text: &str| -> Result<String> {
            std::fs::write(dir.path().join(name), text)?;
            Ok(dir.path().join(name).display().to_string())
        };
        let config = format!("{FOLLOW}{GPU}");
        let rules = file("rules.toml", &config)?;
        node.command(&["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        // The default policy puts two of them on each node, and all are written through node 1.
        let streams = ["/live/1", "/live/2", "/live/3", "/live/4"];
        for stream in streams {
            placed_stream(&cluster, node, stream).await?;
        }
        let write = async || {
            for stream in streams {
                cluster.client().append(node.url(stream), "x".to_owned()).await?;
            }
            anyhow::Ok(())
        };
        let preview = eventually("a preview with traffic", || async {
            write().await?;
            let request = json!({ "config": config });
            let preview =
                node.admin().post("/admin/policies/rules/preview", &request).await?.expect(200)?.json()?;
            ensure!(preview["after"]["moves"] == 2, "{preview}");
            Ok(preview)
        })
        .await?;
        let share =
            |figures: &Value, key: &str| figures[key].as_f64().with_context(|| format!("{key}: {figures}"));
        let (before, after) = (&preview["before"], &preview["after"]);
        ensure!(share(before, "forwarded")? > share(after, "forwarded")? + 0.2, "{preview}");
        ensure!(share(after, "imbalance")? > 0.99, "{preview}");
        let warning = preview["warnings"][0].as_str().context("no warning")?;
        ensure!(warning.contains("requires kind=gpu: no node matches"), "{warning}");

        write().await?;
        let traffic = file("traffic.json", &node.command(&["top", "--json"]).await?)?;
        let simulate =
            ["policy", "simulate", "builtin:rules", "--config", &rules, "--duration", "1m", "--traffic"];
        let replay = node.command(&[&simulate[..], &[&traffic, "--json"]].concat()).await?;
        let samples = &serde_json::from_str::<Value>(&replay)?["samples"];
        ensure!(samples[60]["moves"] == 2, "{}", samples[60]);
        for (sample, figures) in [(&samples[0], before), (&samples[60], after)] {
            ensure!(
                (share(sample, "forwarded")? - share(figures, "forwarded")?).abs() < 0.2,
                "{sample} {figures}"
            );
        }
        let charts = node.command(&[&simulate[..], &[&traffic]].concat()).await?;
        ensure!(charts.contains("Forwarded: ") && charts.contains("Moves: 2, the last at"), "{charts}");
        let wrong = node.try_command(&[&simulate[..], &[&rules]].concat()).await?;
        ensure!(String::from_utf8(wrong.stderr)?.contains("expected the output of `headwater top --json`"));

        let activated = node.try_command(&["policy", "activate", "rules", "--config", &rules]).await?;
        let printed = String::from_utf8(activated.stderr)?;
        ensure!(activated.status.success() && printed.contains(&format!("warning: {warning}")), "{printed}");
        Ok(())
    });
}
