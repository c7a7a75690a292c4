//! Who gets into a node that has no `--auth`, or no admin token.

use super::{Container, TOKEN, expect_text};
use anyhow::{Result, ensure};
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_harness::{Client, run};
use std::cell::RefCell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const CREATE_TOKEN: &str = "token create --prefix / --allow read";

/// A node without `--single`, whose data directory is in a configuration file.
fn ordinary_node() -> Result<Container> {
    let mut container = Container::new()?;
    container.variables.remove("HEADWATER_SINGLE");
    container.variables.remove("HEADWATER_APP_TOKEN");
    container.set("HEADWATER_LISTEN", format!("127.0.0.1:{}", container.variables["PORT"]));
    container.set("HEADWATER_CONFIG", container.path("node.toml"));
    fs::write(container.path("node.toml"), "node-id = 1\ndata = 'state'")?;
    Ok(container)
}

#[test]
fn without_auth_a_node_refuses_other_sites_and_host_names() {
    run(async {
        for (flags, status) in [("", 403), ("--auth none", 201)] {
            let container = ordinary_node()?;
            let _node = container.start(flags).await?;
            let client = Client::new();
            let url = |name: &str| format!("http://{}/{name}", container.variables["HEADWATER_LISTEN"]);

            for (stream, name, value) in [
                ("a", "origin", "https://other.example"),
                ("b", "origin", "null"),
                ("c", "host", "other.example"),
            ] {
                let response = client.put(url(stream)).header(name, value).send().await?.expect(status)?;
                ensure!(status != 403 || response.text().contains("--auth none"), "{}", response.describe());
            }
            client.put(url("d")).header("origin", "http://localhost:5173").send().await?.expect(201)?;
        }
        Ok(())
    });
}

#[test]
fn a_refused_setting_stops_the_start_and_the_dump() {
    run(async {
        for (listener, secret, code, expected) in [
            ("HEADWATER_LISTEN", "HEADWATER_ADMIN_TOKEN", 2, "--auth none"),
            ("HEADWATER_ADMIN", "HEADWATER_ADMIN_TOKEN", 1, "the admin token is shorter than 32 characters"),
            ("HEADWATER_PEER", "HEADWATER_CLUSTER_SECRET", 1, "rotate it"),
        ] {
            let mut container = ordinary_node()?;
            // No machine has this address, so a node that accepted it would still not listen.
            container.set(listener, "192.0.2.1:1");
            container.set(secret, "changeme");

            expect_text(&container.exec("serve", code).await?, expected)?;
            expect_text(&container.exec("serve --dump-config", 2).await?, expected)?;
            ensure!(!fs::exists(container.path("volume/state"))? && !fs::exists(container.path("store"))?);
        }
        Ok(())
    });
}

#[test]
fn only_the_user_of_a_node_has_its_generated_admin_token() {
    run(async {
        let mut with_config = ordinary_node()?;
        with_config.set("HEADWATER_AUTH", "required");
        let mut with_variable = Container::new()?;
        with_variable.set("HEADWATER_DATA", "elsewhere");

        for (container, data) in
            [(Container::new()?, "headwater-data"), (with_variable, "elsewhere"), (with_config, "state")]
        {
            let _node = container.start("").await?;
            container.wait_for(CREATE_TOKEN).await?;

            let file = container.path(&format!("volume/{data}/admin-token"));
            assert_eq!(fs::metadata(&file)?.permissions().mode() & 0o777, 0o600);
            ensure!(!container.log().contains(&fs::read_to_string(&file)?), "the log shows the token");

            // It has the same variables, but cannot read the data directory.
            let mut stranger = Container::new()?;
            stranger.variables = container.variables.clone();
            expect_text(&stranger.exec(CREATE_TOKEN, 1).await?, "missing bearer token")?;
            stranger.exec(&format!("{CREATE_TOKEN} --token-file {file}"), 0).await?;

            for path in ["/admin/streams", "/metrics"] {
                let url = format!("http://{}{path}", container.variables["HEADWATER_ADMIN"]);
                Client::new().get(&url).send().await?.expect(401)?;
                Client::new().with_token(TOKEN)?.get(&url).send().await?.expect(401)?;
            }
        }
        Ok(())
    });
}

/// Accepts connections, records what clients send, and passes it on to `target`.
async fn tunnel(listener: TcpListener, target: String, sent: &RefCell<Vec<u8>>) -> Result<()> {
    let mut connections = FuturesUnordered::new();
    let relay = async |mut client: TcpStream| -> Result<()> {
        let mut node = TcpStream::connect(&target).await?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_node, mut to_node) = node.split();
        let record = async {
            let mut bytes = Vec::with_capacity(4096);
            while from_client.read_buf(&mut bytes).await? > 0 {
                sent.borrow_mut().extend(&bytes);
                to_node.write_all(&bytes).await?;
                bytes.clear();
            }
            Ok(())
        };
        tokio::try_join!(record, tokio::io::copy(&mut from_node, &mut to_client))?;
        Ok(())
    };

    loop {
        tokio::select! {
            accepted = listener.accept() => connections.push(relay(accepted?.0)),
            Some(_) = connections.next() => {}
        }
    }
}

/// Checks that a command sends no token through a tunnel from `address` to `target`.
async fn expect_no_token(container: &Container, address: &str, target: &str) -> Result<()> {
    let listener = TcpListener::bind(address).await?;
    let line = format!("{CREATE_TOKEN} --admin {}", listener.local_addr()?);
    let sent = RefCell::default();
    tokio::select! {
        result = tunnel(listener, target.to_owned(), &sent) => result?,
        output = container.exec(&line, 1) => expect_text(&output?, "missing bearer token")?,
    }

    let sent = String::from_utf8(sent.take())?;
    ensure!(sent.contains("POST /admin/tokens") && !sent.contains("Bearer"), "{sent}");
    Ok(())
}

#[test]
fn the_generated_admin_token_is_sent_to_no_tunnel() {
    run(async {
        let local = Container::new()?;
        let mut node = local.start("").await?;
        let remote = Container::new()?;
        let _remote_node = remote.start("").await?;
        let local_admin = &local.variables["HEADWATER_ADMIN"];
        let remote_admin = &remote.variables["HEADWATER_ADMIN"];
        local.wait_for(CREATE_TOKEN).await?;

        expect_no_token(&local, "127.0.0.1:0", remote_admin).await?;
        // Another user could relay to the node itself.
        expect_no_token(&local, "127.0.0.1:0", local_admin).await?;
        expect_no_token(&local, &local_admin.replace("127.0.0.1", "127.0.0.2"), local_admin).await?;
        let by_name = local_admin.replace("127.0.0.1", "localhost");
        local.exec(&format!("nodes --admin {by_name}"), 0).await?;

        // This closes its stdin, which stops it, and the tunnel takes its port.
        node.wait().await?;
        expect_no_token(&local, local_admin, remote_admin).await
    });
}
