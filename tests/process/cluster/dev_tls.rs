//! `headwater dev --tls`, and the `curl` commands that it prints.

use anyhow::ensure;
use headwater_harness::dev::{Dev, directory, reserve_ports};
use headwater_harness::run;
use headwater_harness::tools::release_binary;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

#[test]
fn dev_with_tls_prints_commands_that_work_and_keeps_its_ca() {
    run(async {
        let (directory, port) = (directory("dev's tls"), reserve_ports());
        let binary = release_binary().unwrap_or_else(|| env!("CARGO_BIN_EXE_headwater").into());
        let mut authorities = Vec::new();
        for _ in 0..2 {
            let dev = Dev::start(&binary, &directory, port, &["--tls"])?;
            let banner = dev.banner().await?;
            let commands: Vec<_> = banner.lines().filter(|line| line.starts_with("  ")).collect();
            let script = format!("{}\n\"$0\" ls", commands.join("\n"));
            let output =
                Command::new("sh").args(["-ec", &script]).arg(&binary).env("no_proxy", "*").output()?;
            let printed = String::from_utf8_lossy(&output.stdout);
            ensure!(output.status.success() && banner.contains("https://"), "{banner}{output:?}");
            ensure!(printed.contains("a record") && printed.contains("/hello"), "{printed}");
            authorities.push(fs::read(directory.join("dev/tls/ca.pem"))?);
        }
        ensure!(authorities[0] == authorities[1], "the CA changed");
        let mode = fs::metadata(directory.join("dev/tls/node-key.pem"))?.permissions().mode();
        ensure!(mode & 0o777 == 0o600, "others can read the key: {mode:o}");
        Ok(fs::remove_dir_all(directory)?)
    });
}
