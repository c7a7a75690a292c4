//! Each client reads the recent part of a stream and pages backwards.

use crate::program::Program;
use anyhow::{Context, Result, ensure};
use headwater_client::{Client, History};
use headwater_harness::run;
use serde_json::json;
use tokio::process::Command;

/// Runs a stream command, and returns its stdout and stderr.
async fn headwater(url: &str, arguments: &[&str]) -> Result<(String, String)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    let output = command.args(arguments).arg(url).kill_on_drop(true).output().await?;
    Ok((String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

#[test]
fn every_client_reads_the_history() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slots(&[1, 0]).slow_eviction().start().await?;
        let (url, stream) = (cluster.url(2, "/a"), Client::new(cluster.node(2).base())?.stream("/a"));
        stream.create("application/json").await?;
        for number in 1..=5 {
            stream.append(number.to_string()).await?;
        }
        let mut live = stream.tail_history(History::last(2)).await?;
        stream.append("6").await?;
        stream.close().await?;
        let mut seen = Vec::new();
        while let Some(chunk) = live.next().await? {
            seen.extend(chunk.messages::<u8>()?);
        }
        assert_eq!(seen, [4, 5, 6]);
        let mut older = stream.read_history(History::last(2).before(live.start_offset())).await?;
        assert_eq!(older.next().await?.context("no page")?.messages::<u8>()?, [2, 3]);
        ensure!(older.next().await?.is_none());

        let (printed, notes) = headwater(&url, &["read", "-n", "3"]).await?;
        ensure!(
            printed == "4\n5\n6\n" && notes.contains(&format!("start offset {}", live.start_offset())),
            "{notes}"
        );
        for (arguments, expected) in [
            (&["read", "-n", "2", "--before", live.start_offset()][..], "2\n3\n"),
            (&["read", "--since", "2999-01-01T00:00:00+02:00"], ""),
            (&["tail", "--since", "1h"], "1\n2\n3\n4\n5\n6\n"),
            (&["tail", "--since", "1h", "-n", "1"], "6\n"),
            (&["tail", "-n", "0"], ""),
        ] {
            let (printed, notes) = headwater(&url, arguments).await?;
            ensure!(printed == expected && notes.contains("next offset"), "{arguments:?}: {printed} {notes}");
        }
        for (arguments, cause) in [
            (&["read", "--since", "10"][..], "such as 10m"),
            (&["read", "-n", "1", "--offset", "-1"], "cannot be used with"),
            (&["read", "--before", live.start_offset()], "required"),
        ] {
            let (_, notes) = headwater(&url, arguments).await?;
            ensure!(notes.contains(cause), "{arguments:?}: {notes}");
        }

        let expected =
            json!({ "newest": [4, 5, 6], "events": [4, 5, 6], "older": [2, 3], "since": [1, 2, 3, 4, 5, 6] });
        assert_eq!(Program::node("history.js", &[&url])?.result().await?, expected);
        assert_eq!(Program::python("history.py", &[&url])?.result().await?, expected);
        Ok(())
    });
}
