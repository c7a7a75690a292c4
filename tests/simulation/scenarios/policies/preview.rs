//! Tries a policy against a cluster's traffic before it is active: the preview, a replay and warnings.

use crate::harness::operator::{placed_stream, start};
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use headwater_harness::eventually;
use serde_json::{Value, json};

const FOLLOW: &str = "[[place]]\nprefix = '/live/'\nfollow-writers = true\n";
const GPU: &str = "[[place]]\nprefix = '/gpu/'\nrequire.kind = 'gpu'\n";

#[test]
fn a_preview_and_a_replay_agree_and_activation_warns() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let config = format!("{FOLLOW}{GPU}");
        cluster.write_operator_file("rules.toml", &config)?;
        cluster.command(1, &["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        // The default policy puts two of them on each node, and all are written through node 1.
        let streams = ["/live/1", "/live/2", "/live/3", "/live/4"];
        for stream in streams {
            placed_stream(cluster, 1, stream).await?;
        }
        let write = async || {
            for stream in streams {
                cluster.client().append(url(1, stream), "x".to_owned()).await?;
            }
            anyhow::Ok(())
        };
        let preview = eventually("a preview with traffic", || async {
            write().await?;
            let request = json!({ "config": config });
            let preview =
                cluster.api(1).post("/admin/policies/rules/preview", &request).await?.expect(200)?.json()?;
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
        cluster.write_operator_file("traffic.json", cluster.command(1, &["top", "--json"]).await?)?;
        let simulate = [
            "policy",
            "simulate",
            "builtin:rules",
            "--config",
            "rules.toml",
            "--duration",
            "1m",
            "--traffic",
        ];
        let replay = cluster.command(1, &[&simulate[..], &["traffic.json", "--json"]].concat()).await?;
        let samples = &serde_json::from_str::<Value>(&replay)?["samples"];
        ensure!(samples[60]["moves"] == 2, "{}", samples[60]);
        for (sample, figures) in [(&samples[0], before), (&samples[60], after)] {
            ensure!(
                (share(sample, "forwarded")? - share(figures, "forwarded")?).abs() < 0.2,
                "{sample} {figures}"
            );
        }
        let charts = cluster.command(1, &[&simulate[..], &["traffic.json"]].concat()).await?;
        ensure!(charts.contains("Forwarded: ") && charts.contains("Moves: 2, the last at"), "{charts}");
        let wrong = cluster.try_command(1, &[&simulate[..], &["rules.toml"]].concat()).await?;
        ensure!(wrong.stderr.contains("expected the output of `headwater top --json`"));

        let activated = cluster
            .try_command(1, &["policy", "activate", "rules", "--config", "rules.toml", "--force"])
            .await?;
        let printed = activated.stderr;
        ensure!(activated.code == 0 && printed.contains(&format!("warning: {warning}")), "{printed}");
        Ok(())
    });
}
