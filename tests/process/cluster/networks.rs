//! The commands behind reverse proxies, forward proxies and firewalls.

use anyhow::{Context, Result, ensure};
use headwater_harness::nginx::Nginx;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{ports, run};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::timeout;

/// Runs a command with only these variables. Returns stdout, or stderr as the error.
async fn headwater(line: &str, variables: &[(&str, &Path)]) -> Result<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(line.split(' ')).env_clear().envs(variables.iter().copied()).kill_on_drop(true);
    let output = timeout(WAIT_TIMEOUT, command.output()).await??;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn commands_work_under_a_path_prefix_when_the_owner_is_unreachable() {
    run(async {
        let (port, closed) = (ports::reserve(), ports::reserve());
        let cluster = headwater_harness::cluster!().nodes(2).slots(&[0, 1]).slow_eviction();
        let cluster = cluster.each(move |settings| {
            if settings.id == 2 {
                settings.args.extend(["--advertise".to_owned(), format!("http://127.0.0.1:{closed}")]);
            }
        });
        let cluster = cluster.start().await?;
        let (client, admin) = (cluster.node(1).base(), cluster.node(1).admin().base().to_owned());
        let config = format!(
            "server {{ listen 127.0.0.1:{port};
                if ($http_user_agent = '') {{ return 403; }}
                location /data/ {{ proxy_pass {client}/; }}
                location /ops/ {{ proxy_pass {admin}/; add_header Access-Control-Expose-Headers etag; }}
                location /login/ {{ default_type text/html; return 200 '<title>Sign in</title>'; }} }}"
        );
        let _nginx = Nginx::start(cluster.dir(), &config, port).await?;
        let base = format!("http://127.0.0.1:{port}");

        for line in ["create /s", "append /s one", "append /s two"] {
            headwater(&format!("{line} --url {base}/data"), &[]).await?;
        }
        assert_eq!(headwater(&format!("read /s --url {base}/data"), &[]).await?, "onetwo");
        for url in [format!("{base}/ops"), format!("{base}/ops/"), format!("{admin}/admin")] {
            assert_eq!(headwater(&format!("ls --admin {url}"), &[]).await?, "/s\n");
        }
        let bench = "bench --streams 1 --connections 1 --duration 200ms --no-baseline";
        headwater(&format!("{bench} --url {base}/data --header headwater-follow-redirects:0"), &[]).await?;
        for line in ["create /s --url", "delete /s --url", "cluster --json --admin"] {
            let error = headwater(&format!("{line} {base}/login"), &[]).await.err().context("succeeded")?;
            ensure!(error.to_string().contains("web page (\"Sign in\")"), "{error}");
        }
        Ok(())
    });
}

/// A forward proxy that leads every tunnel to one loopback port.
async fn tunnel(listener: TcpListener, port: u16) -> Result<()> {
    loop {
        let (mut client, _) = listener.accept().await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(client.read_u8().await?);
        }
        ensure!(head.starts_with(b"CONNECT "));
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?;
        tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
    }
}

#[test]
fn commands_use_https_proxy_when_they_cannot_connect_directly() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        // A closed port of this machine, under an address that is not exempt from proxies as loopback is.
        let (port, url) = (ports::reserve(), format!("https://0.0.0.0:{}", ports::reserve()));
        let identity = rcgen::generate_simple_self_signed(["0.0.0.0".to_owned()])?;
        let ca = cluster.dir().join("gateway.pem");
        std::fs::write(&ca, identity.cert.pem() + &identity.signing_key.serialize_pem())?;
        let config = format!(
            "server {{ listen 127.0.0.1:{port} ssl; ssl_certificate gateway.pem; ssl_certificate_key gateway.pem;
                location / {{ proxy_pass {}; }} location /admin/ {{ proxy_pass {}; }} }}",
            cluster.node(1).base(),
            cluster.node(1).admin().base()
        );
        let _nginx = Nginx::start(cluster.dir(), &config, port).await?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let proxy = format!("http://{}", listener.local_addr()?);
        tokio::spawn(tunnel(listener, port));

        let variables = [("HEADWATER_CA_FILE", &*ca), ("HTTPS_PROXY", Path::new(&proxy))];
        headwater(&format!("create {url}/s"), &variables).await?;
        assert_eq!(headwater(&format!("ls --admin {url}"), &variables).await?, "/s\n");
        let bench = format!("bench --url {url} --streams 1 --connections 1 --duration 200ms --no-baseline");
        headwater(&bench, &variables).await?;
        let exempt = [variables[0], variables[1], ("NO_PROXY", Path::new("0.0.0.0"))];
        let error = headwater(&format!("head {url}/s"), &exempt).await.err().context("used the proxy")?;
        ensure!(error.to_string().contains("connection refused"), "{error}");
        Ok(())
    });
}
