//! The way of `docs/policies.md` from an empty folder to a policy that decides on a running cluster: the
//! very commands of the page, run by a shell.

use anyhow::{Context, Result, ensure};
use headwater_guest_build::{Toolchain, Workspace};
use headwater_harness::{placed_stream, run};
use std::path::Path;
use std::process::Stdio;

/// The block of commands that begins with `headwater policy new`.
fn commands(page: &str) -> Result<Vec<&str>> {
    let from = page.find("headwater policy new spread").context("the page does not begin with it")?;
    let block = page[from..].split("```").next().context("a block ends")?;
    Ok(block.lines().filter(|line| !line.is_empty()).collect())
}

#[test]
fn a_newcomer_gets_from_nothing_to_an_active_policy_by_the_page_alone() {
    // The page says how to install it; a test does not.
    if !Toolchain::detect().is_ok_and(|toolchain| toolchain.has_target()) {
        eprintln!("not walked, the target wasm32-unknown-unknown is not installed");
        return;
    }
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().slots(&[1, 4, 4]).start().await?;
        let root = Workspace::default().root().to_owned();
        let page = std::fs::read_to_string(root.join("docs/policies.md"))?;
        let commands = commands(&page)?;
        ensure!(commands.len() <= 10, "{} commands", commands.len());
        // The versions of this repository instead of the newest ones, which would need a network.
        let lock = format!("cp '{}' .", root.join("Cargo.lock").display());
        let script = [&["set -ex", commands[0], &lock][..], &commands[1..]].concat().join("\n");

        let folder = cluster.folder().join("newcomer");
        std::fs::create_dir_all(&folder)?;
        let binary = Path::new(env!("CARGO_BIN_EXE_headwater")).parent().context("it is in a folder")?;
        let path = std::env::var("PATH")?;
        let done = tokio::process::Command::new("sh")
            .args(["-c", &script])
            .current_dir(&folder)
            .env("PATH", format!("{}:{path}", binary.display()))
            .env("HEADWATER_URL", cluster.node(2).base())
            .env("HEADWATER_ADMIN_URL", cluster.node(2).admin().base())
            // What the crate depends on is the same in each run: built once.
            .env("CARGO_TARGET_DIR", root.join("target/newcomer"))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await?;
        let said = [String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr)].concat();
        ensure!(done.status.success(), "{said}");
        cluster.settled().await?;
        let policy = &cluster.node(3).admin().cluster().await?["policy"];
        ensure!(policy["name"] == "spread", "{policy}\n{said}");
        // Node 1 has the page's own stream. The template's rule looks at streams alone; the default one would give
        // the third to node 2.
        for (number, node) in [2, 3, 1].into_iter().enumerate() {
            let owner = placed_stream(&cluster, cluster.node(1), &format!("/streams/{number}")).await?;
            ensure!(owner == node, "stream {number} is on node {owner}");
        }
        Ok(())
    });
}
