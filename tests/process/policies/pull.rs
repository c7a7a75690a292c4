//! `headwater policy pull`.

use anyhow::ensure;
use headwater_harness::{prebuilt, run};
use std::fs;
use tokio::process::Command;

const RULES: &str = "[[place]]\nprefix = '/gpu/'\nprefer.kind = 'gpu'\n";
const SCENARIO: &str = "nodes = [{ id = 1 }, { id = 2, labels = { kind = 'gpu' } }]
[[place]]
name = 'on the GPU node'
stream = '/gpu/a'
expect = 2
";

#[test]
fn a_pulled_policy_is_tested_offline() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        let directory = tempfile::tempdir()?;
        let path = |name: &str| directory.path().join(name);
        let policy = async |args: &str, code: i32, expected: &str| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
            command.arg("policy").args(args.split(' ')).current_dir(directory.path());
            let output = command.env("HEADWATER_ADMIN_URL", node.admin().base()).output().await?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(output.status.code() == Some(code) && text.contains(expected), "{args}: {text}");
            Ok(())
        };

        fs::write(path("rules.toml"), RULES)?;
        fs::write(path("gpu.toml"), SCENARIO)?;
        policy("deploy rules.toml", 0, "is active").await?;
        for _ in 0..2 {
            policy("pull", 0, "rules.wasm\nrules.config\n").await?;
        }
        ensure!(fs::read(path("rules.wasm"))? == prebuilt("rules")?);
        policy("test rules.wasm gpu.toml --config rules.config", 0, "1 of 1 case passed").await?;
        policy("test rules.wasm gpu.toml", 1, "runs without any rules").await?;

        fs::write(path("rules.config"), "# edited")?;
        policy("pull", 1, "rules.config exists with other contents").await?;
        ensure!(fs::read_to_string(path("rules.config"))? == "# edited");

        // A rollback would restore its configuration.
        fs::remove_file(path("rules.config"))?;
        policy("activate native", 0, "").await?;
        policy("pull", 1, "the native rule has no component").await?;
        policy("pull unknown", 1, "has no policy `unknown`: `headwater policy list`").await?;
        policy("pull rules --json", 0, r#""config": "rules.config""#).await?;
        ensure!(fs::read_to_string(path("rules.config"))? == RULES);
        Ok(())
    });
}
