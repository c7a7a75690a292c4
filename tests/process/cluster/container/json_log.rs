//! With `--log-format json`, a collector can parse all that a node writes.

use super::{Container, expect_text};
use anyhow::{Context, Result, ensure};
use headwater_harness::run;
use headwater_node_env::Env;
use serde_json::Value;
use std::fs;

/// Runs a node that fails. Checks that every line is JSON, and that an error has the `cause`.
async fn expect_failure(container: &Container, flags: &str, code: i32, cause: &str) -> Result<()> {
    let log = container.exec(&format!("serve {flags}"), code).await?;

    let mut errors = String::new();
    for line in log.lines() {
        let line: Value = serde_json::from_str(line).with_context(|| format!("{flags}: {log}"))?;
        ensure!(["timestamp", "level", "target"].iter().all(|key| line[key].is_string()), "{line}");
        if line["level"] == "ERROR" {
            errors.push_str(line["message"].as_str().context("no message")?);
        }
    }
    expect_text(&errors, cause).context(log)
}

#[test]
fn a_port_in_use_is_an_error_whatever_the_filter() {
    run(async {
        let taken = Env::real().net.bind("127.0.0.1:0".parse()?).await?;
        let flags = format!("--listen {} --log-format json", taken.local());

        for filter in ["info", "off", "", "no=level"] {
            let mut container = Container::new()?;
            container.set("HEADWATER_LOG", filter);
            expect_failure(&container, &flags, 1, "in use").await?;
        }
        Ok(())
    });
}

#[test]
fn invalid_settings_and_panics_are_errors() {
    run(async {
        for (name, value, code, cause) in [
            ("HEADWATER_SLOTS", "'many'", 2, "HEADWATER_SLOTS"),
            ("HEADWATER_AUTH_MAX_STALENESS", "1s", 2, "at least 2s"),
            ("HEADWATER_CONFIG", "missing.toml", 2, "missing.toml"),
            ("HEADWATER_FAULTS", "task.archiver=error", 1, "fail point task.archiver"),
        ] {
            let mut container = Container::new()?;
            container.set("HEADWATER_LOG_FORMAT", "json");
            container.set(name, value);
            expect_failure(&container, "", code, cause).await?;
        }

        expect_failure(&Container::new()?, "--mistyped --log-format=json", 2, "--mistyped").await
    });
}

#[test]
fn a_configuration_file_selects_the_format_of_its_own_errors() {
    run(async {
        let container = Container::new()?;
        let file = container.path("serve.toml");
        for (line, cause) in
            [("mistyped = 1", "mistyped"), ("slots = ", "line 1"), ("jwks = 'keys'", "together")]
        {
            fs::write(&file, format!("{line}\nlog-format = \"json\"\n"))?;
            expect_failure(&container, &format!("--config {file}"), 2, cause).await?;
        }
        Ok(())
    });
}

#[test]
fn other_commands_in_the_container_still_print_text() {
    run(async {
        let mut container = Container::new()?;
        container.set("HEADWATER_LOG_FORMAT", "json");
        let error = container.exec("nodes", 1).await?;
        ensure!(error.starts_with("headwater: "), "{error}");
        Ok(())
    });
}
