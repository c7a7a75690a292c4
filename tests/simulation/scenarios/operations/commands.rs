//! Commands that run on simulated time, and what they print.

use crate::harness::client_url;
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_harness::prebuilt;

#[test]
fn a_command_has_an_exit_code_and_separates_data_from_diagnostics() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let node = client_url(1);
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "text").await;

        let read = cluster.run_command(&["read", "/a", "--url", &node]).await?;
        ensure!(read.code == 0 && read.stdout == "text" && read.stderr.contains("next offset"), "{read:?}");

        let missing = cluster.run_command(&["read", "/missing", "--url", &node]).await?;
        ensure!(missing.code == 1 && missing.stdout.is_empty(), "{missing:?}");
        ensure!(missing.stderr.starts_with("headwater: "), "{missing:?}");

        let mistyped = cluster.try_command(1, &["doctor", "--survive", "rack"]).await?;
        ensure!(mistyped.code == 2 && mistyped.stderr.contains("rack"), "{mistyped:?}");
        Ok(())
    });
}

#[test]
fn a_command_reads_its_files_from_the_simulated_disk() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        cluster.write_operator_file("/home/highest-id.wasm", prebuilt("highest-id")?)?;

        cluster.command(1, &["policy", "deploy", "/home/highest-id.wasm"]).await?;
        let log = cluster.command(1, &["policy", "log"]).await?;
        ensure!(log.contains("highest-id"), "{log}");
        Ok(())
    });
}
