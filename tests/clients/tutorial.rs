//! Follows `docs/guide/tutorial.md`: saves its programs, runs its commands and expects the output that it shows.

use crate::shell::Shell;
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::{eventually, ports, run};
use std::fs;

const PAGE: &str = include_str!("../../docs/guide/tutorial.md");

/// Replaces what the tests cannot use: the default ports and the npm registry.
fn adapt(page: &str, port: u16) -> Result<String> {
    let packages: serde_json::Value = serde_json::from_str(include_str!("../package.json"))?;
    let version = packages["dependencies"]["@durable-streams/client"].as_str().context("no client")?;
    let install = format!("npm install @durable-streams/client@{version}");
    ensure!(page.contains(&install), "the tutorial does not run `{install}`");
    let link = format!("ln -s '{}/tests/node_modules'", env!("CARGO_MANIFEST_DIR"));
    let page = page.replace(&install, &link);
    Ok((0..3)
        .fold(page, |page, node| page.replace(&format!(":{}/", 4437 + node), &format!(":{}/", port + node))))
}

#[test]
fn the_commands_print_what_the_page_shows() {
    run(async {
        let directory = tempfile::tempdir()?;
        let port = ports::reserve_with_offsets(&[1, 2, 100, 101, 102, 200, 201, 202]);
        let variables = [
            ("HEADWATER_PORT", port.to_string()),
            ("HEADWATER_URL", format!("http://127.0.0.1:{port}")),
            ("HEADWATER_ADMIN_URL", format!("http://127.0.0.1:{}", port + 100)),
        ];
        let page = adapt(PAGE, port)?;
        let parts: Vec<_> = page.split("```").collect();
        let (mut running, mut last_output) = (Vec::<Shell>::new(), String::new());
        for pair in parts.chunks_exact(2) {
            let (prose, (language, block)) = (pair[0], pair[1].split_once('\n').context("an empty block")?);
            match language {
                "js" => {
                    let name =
                        prose.split('`').find(|word| word.ends_with(".mjs")).context("no file name")?;
                    fs::write(directory.path().join(name), block)?;
                }
                "sh" if block.contains("# keeps running") => {
                    running.push(Shell::start(block, directory.path(), &variables)?);
                    running[0].prints("Ctrl-C").await?;
                }
                "sh" => {
                    let mut shell = Shell::start(block, directory.path(), &variables)?;
                    ensure!(shell.exit().await?.success(), "{block}{}", shell.output());
                    last_output = shell.output();
                }
                "text" => {
                    eventually(block, || async {
                        let output = running.iter().fold(last_output.clone(), |all, it| all + &it.output());
                        ensure!(output.contains(block.trim_end()), "{output}");
                        Ok(())
                    })
                    .await?;
                }
                _ => bail!("unknown language {language:?}"),
            }
        }
        let [dev, watcher] = &mut running[..] else { bail!("expected a cluster and a watcher") };
        dev.prints("node 2 was killed").await?;
        dev.prints("node 2 is ready").await?;
        ensure!(watcher.exit().await?.success(), "{}", watcher.output());
        let printed = watcher.output();
        ensure!(printed == "To do: milk, tea\nTo do: tea\nTo do: tea, bread\n", "{printed}");
        Ok(())
    });
}
