//! Commands at the default addresses, which a network namespace keeps apart from any other program.

use super::{Container, expect_text};
use anyhow::{Context, Result};
use headwater_harness::run;
use std::fs;
use tokio::process::Child;

const BINARY: &str = env!("CARGO_BIN_EXE_headwater");
const ELSEWHERE: &str = "http://127.0.0.1:5437";

/// Starts a node at the default addresses. Later commands of the container join its namespace.
async fn start_isolated(container: &mut Container) -> Result<Child> {
    container
        .variables
        .retain(|name, _| !matches!(*name, "HEADWATER_ADMIN" | "HEADWATER_ADMIN_URL" | "PORT"));
    container.set("PATH", std::env::var("PATH")? + ":/usr/sbin:/sbin");
    container.set("HEADWATER_TOKEN", super::TOKEN);
    let script = r#"ip link set lo up && exec "$0" "$@""#;
    container.entrypoint = vec!["unshare", "--map-root-user", "--net", "sh", "-c", script, BINARY];
    let node = container.spawn("")?;

    // Until the node logs, its process may still be in the namespace of this test.
    headwater_harness::eventually("the node's start", || async {
        expect_text(&container.log(), "using the data directory")
    })
    .await?;
    let pid = node.id().context("the node has exited")?.to_string().leak();
    container.entrypoint =
        vec!["nsenter", "--target", pid, "--user", "--net", "--preserve-credentials", BINARY];
    container.wait_for("probe ready").await?;
    Ok(node)
}

#[test]
fn no_default_address_is_used_while_a_variable_points_elsewhere() {
    run(async {
        let mut container = Container::new()?;
        let _node = start_isolated(&mut container).await?;
        container.exec("create /s", 0).await?;
        container.exec("append /s kept", 0).await?;
        let config = container.path("other.toml");
        fs::write(&config, "listen = '127.0.0.1:5437'")?;

        let admin = ["trim /s --before now", "policy list", "quota set / --streams 0", "ls --token-file x"];
        let stream = ["delete /s", "delete --prefix /a/ --yes", "close /s", "run /job -- true", "bench"];
        let both = [&admin[..3], &stream, &["ls", "usage"]].concat();
        for (name, value, lines) in [
            ("HEADWATER_URL", ELSEWHERE, &admin[..]),
            ("HEADWATER_ADMIN_URL", ELSEWHERE, &stream),
            ("HEADWATER_LISTEN", "127.0.0.1:5437", &both),
            ("HEADWATER_LISTEN", ":8080", &stream),
            ("HEADWATER_ADMIN", "other.example:4537", &both),
            ("HEADWATER_PORT", "5437", &both),
            ("HEADWATER_CONFIG", &config, &both),
        ] {
            container.set(name, value);
            for line in lines {
                expect_text(&container.exec(line, 2).await?, &format!("{name} points elsewhere"))?;
            }

            container.exec("nodes --admin 127.0.0.1:4537", 0).await?;
            container.exec("head /s --url http://127.0.0.1:4437", 0).await?;
            container.exec("head http://127.0.0.1:4437/s", 0).await?;
            container.variables.remove(name);
        }
        expect_text(
            &container.exec(&format!("delete /s --admin {ELSEWHERE}"), 2).await?,
            "points elsewhere",
        )?;

        for (name, value, line) in [
            ("HEADWATER_URL", "http://localhost:4437", "nodes"),
            ("HEADWATER_ADMIN_URL", "http://localhost:4437", "head /s"),
            ("HEADWATER_ADMIN", "0.0.0.0:4537", "nodes"),
            ("HEADWATER_LISTEN", ":4437", "head /s"),
            ("HEADWATER_LISTEN", ":8080", "nodes"),
            ("HEADWATER_PORT", "tcp://10.0.0.1:4437", "nodes"),
        ] {
            container.set(name, value);
            container.exec(line, 0).await?;
            container.variables.remove(name);
        }
        expect_text(&container.exec("read /s", 0).await?, "kept")
    });
}
