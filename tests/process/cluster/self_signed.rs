//! Certificates that are marked as CAs, as `openssl req -x509` creates them.

use anyhow::{Context, Result, ensure};
use headwater_harness::nginx::Nginx;
use headwater_harness::{eventually, ports, run};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use std::fs;
use std::path::Path;

/// Writes `NAME.pem` and `NAME.key`, and returns the path of the certificate.
fn create(dir: &Path, name: &str, hosts: &[&str], last_year: i32) -> Result<String> {
    let mut params = CertificateParams::new(Vec::from_iter(hosts.iter().map(|host| (*host).to_owned())))?;
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(last_year, 1, 1));
    let (key, file) = (KeyPair::generate()?, dir.join(format!("{name}.pem")));
    fs::write(&file, params.self_signed(&key)?.pem())?;
    fs::write(file.with_extension("key"), key.serialize_pem())?;
    Ok(file.display().to_string())
}

/// Serves `NAME.pem` on a port, and responds with `body`.
fn server(name: &str, port: u16, body: &str) -> String {
    format!(
        "server {{ listen 127.0.0.1:{port} ssl; ssl_certificate {name}.pem; ssl_certificate_key {name}.key;
            return 200 '{body}'; }}"
    )
}

#[test]
fn commands_connect_or_explain_the_certificate_error() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).prepare().await?;
        let (dir, mut config, mut cases) = (cluster.dir(), String::new(), Vec::new());
        let other = create(dir, "other", &["127.0.0.1"], 4000)?;
        for (name, hosts, last_year, cause) in [
            ("valid", &["127.0.0.1"][..], 4000, None),
            ("unnamed", &[], 4000, Some("reissue it with subjectAltName=IP:127.0.0.1")),
            ("misnamed", &["other.example"], 4000, Some("only valid for")),
            ("expired", &["127.0.0.1"], 2000, Some("certificate expired")),
        ] {
            let port = ports::reserve();
            config += &server(name, port, "{}");
            cases.push((port, create(dir, name, hosts, last_year)?, cause));
        }
        cases.push((cases[0].0, other.clone(), Some("is not itself trusted")));
        let _nginx = Nginx::start(dir, &config, cases[3].0).await?;
        for (port, ca, cause) in cases {
            let line =
                ["cluster", "--json", "--admin", &format!("https://127.0.0.1:{port}"), "--ca-file", &ca];
            let output =
                tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater")).args(line).output().await?;
            let error = String::from_utf8(output.stderr)?;
            ensure!(cause.map_or(output.status.success(), |cause| error.contains(cause)), "{ca}: {error}");
            ensure!(error.contains("--ca-file") == (ca == other), "{ca}: {error}");
        }
        Ok(())
    });
}

#[test]
fn accepted_for_jwks_but_not_for_peers() {
    run(async {
        let (dir, port) = (tempfile::tempdir()?, ports::reserve());
        let certificate = create(dir.path(), "issuer", &["127.0.0.1"], 4000)?;
        let keys =
            r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
        let _nginx = Nginx::start(dir.path(), &server("issuer", port, keys), port).await?;
        let cluster = headwater_harness::cluster!().nodes(1).arg("--auth", "required");
        let cluster = cluster.arg("--jwks", &format!("https://127.0.0.1:{port}/")).arg("--jwt-issuer", "app");
        let cluster =
            cluster.arg("--jwt-audience", "streams").env("SSL_CERT_FILE", &certificate).start().await?;
        let node = cluster.node(1);
        eventually("the keys are loaded", || async {
            node.log().find("loaded the JWT issuer's keys").context("not logged")
        })
        .await?;

        node.kill().await?;
        let key = certificate.replace("issuer.pem", "issuer.key");
        let flags = ["--peer-tls-cert", &certificate, "--peer-tls-key", &key, "--peer-tls-ca", &certificate];
        node.configure(|settings| settings.args.extend(flags.map(str::to_owned)));
        ensure!(node.start().await.is_err(), "the node started");
        ensure!(node.log().contains("-addext basicConstraints=CA:FALSE"), "{}", node.last_lines(5));
        Ok(())
    });
}
