//! `headwater probe` and `headwater doctor` find the node of their container.

use super::{Container, expect_text};
use anyhow::ensure;
use headwater_harness::{eventually, ports, run};
use std::fs;
use std::net::TcpListener;

#[test]
fn a_standby_is_healthy_and_started_but_not_ready() {
    run(async {
        let old = Container::new()?;
        expect_text(&old.exec("probe health", 1).await?, "connection refused")?;
        let _old_node = old.start("").await?;

        let mut new = Container::new()?;
        new.set("HEADWATER_STORE", old.path("store"));
        let _new_node = new.start("").await?;

        eventually("the standby", || async { expect_text(&old.exec("probe ready", 1).await?, "not ready") })
            .await?;
        expect_text(&old.wait_for("probe health").await?, "alive")?;
        expect_text(&old.wait_for("probe started").await?, "started")
    });
}

#[test]
fn the_probe_follows_the_settings_of_serve() {
    run(async {
        let [port, listen, in_file, url] = [(); 4].map(|()| ports::reserve());
        let mut container = Container::new()?;
        fs::write(container.path("node.toml"), format!("listen = ':{in_file}'"))?;
        container.variables.clear();

        // Each variable overrides those before it.
        for (name, value, expected) in [
            ("PORT", port.to_string(), format!("127.0.0.1:{port}/")),
            ("HEADWATER_URL", format!("localhost:{url}"), format!("http://localhost:{url}/")),
            ("HEADWATER_SINGLE", "true".to_owned(), format!("127.0.0.1:{port}/")),
            ("PORT", "http".to_owned(), "invalid PORT".to_owned()),
            ("HEADWATER_CONFIG", container.path("node.toml"), format!("127.0.0.1:{in_file}/")),
            ("HEADWATER_LISTEN", format!("0.0.0.0:{listen}"), format!("127.0.0.1:{listen}/")),
            ("HEADWATER_LISTEN", format!("[::1]:{listen}"), format!("[::1]:{listen}/")),
            ("HEADWATER_LISTEN", ":0".to_owned(), "random port".to_owned()),
            ("HEADWATER_LISTEN", "all".to_owned(), "HEADWATER_LISTEN is invalid".to_owned()),
        ] {
            container.set(name, value);
            expect_text(&container.exec("probe ready", 1).await?, &expected)?;
        }
        Ok(())
    });
}

#[test]
fn the_probe_gives_up_on_a_frozen_node() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let line = format!("probe health --url {}", listener.local_addr()?);
        expect_text(&Container::new()?.exec(&line, 1).await?, "timed out")
    });
}

#[test]
fn the_probe_and_doctor_work_with_tls() {
    run(async {
        let mut container = Container::new()?;
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        fs::write(container.path("tls.crt"), identity.cert.pem())?;
        fs::write(container.path("tls.key"), identity.signing_key.serialize_pem())?;
        fs::write(container.path("admin-token"), "fedcba9876543210fedcba9876543210")?;
        container.set("HEADWATER_ADMIN_TOKEN_FILE", container.path("admin-token"));

        let _node = container.start("--tls-cert ../tls.crt --tls-key ../tls.key").await?;
        container.set("HEADWATER_TLS_CERT", container.path("tls.crt"));
        container.wait_for("probe ready").await?;

        let by_url = format!("probe ready --url https://localhost:{}", container.variables["PORT"]);
        expect_text(&container.exec(&by_url, 1).await?, "--ca-file")?;
        container.set("HEADWATER_CA_FILE", container.path("tls.crt"));
        container.wait_for(&by_url).await?;

        let admin = container.variables["HEADWATER_ADMIN"].replace("127.0.0.1", "https://localhost");
        expect_text(&container.exec(&format!("probe ready --url {admin}"), 1).await?, "client port")?;
        container.set("HEADWATER_ADMIN_URL", admin);
        let problems = container.wait_for("doctor --json").await?;
        ensure!(!problems.contains("data_directory_temporary"), "{problems}");
        Ok(())
    });
}
