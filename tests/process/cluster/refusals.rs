//! What a node logs about the requests that it refuses. `host/auth` tests the limits of that log.

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_harness::{Client, Cluster, Response, cluster, eventually, run};
use serde_json::{Value, json};

const ADMIN_TOKEN: &str = "the-admin-token-of-this-test-0123456789";
const OLD_TOKEN: &str = "a-token-that-was-rotated-0123456789";
/// The client behind the proxy that the requests pretend to come through.
const CLIENT: &str = "192.0.2.7";

struct Token {
    id: String,
    text: String,
}

async fn start(log_format: &str) -> Result<Cluster> {
    let builder = cluster!().nodes(1).admin_token(ADMIN_TOKEN).env("HEADWATER_PUBLIC_ADMIN", "true");
    builder
        .arg("--auth", "required")
        .arg("--trusted-proxy", "127.0.0.1/32")
        .arg("--log-format", log_format)
        .start()
        .await
}

async fn send(token: &str, method: &str, url: String, body: Value) -> Result<Response> {
    let client = Client::new();
    let mut request = client.request(method, url).header("x-forwarded-for", CLIENT);
    if !token.is_empty() {
        request = request.header("authorization", &format!("Bearer {token}"));
    }
    if !body.is_null() {
        request = request.content_type("application/json").body(body.to_string());
    }
    request.send().await
}

async fn call(cluster: &Cluster, token: &str, method: &str, target: &str) -> Result<Response> {
    send(token, method, cluster.url(1, target), Value::Null).await
}

/// Creates a token that may read `/a`.
async fn create_token(cluster: &Cluster) -> Result<Token> {
    let request = json!({ "prefixes": ["/a"], "allow": ["read"] });
    let created = send(ADMIN_TOKEN, "POST", cluster.url(1, "/__ds/admin/tokens"), request).await?;
    let created = created.expect(200)?.json()?;
    let text = |key: &str| created[key].as_str().unwrap_or_default().to_owned();
    Ok(Token { id: text("id"), text: text("token") })
}

fn refusals(cluster: &Cluster) -> Vec<Value> {
    let log = cluster.node(1).log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["credential"].is_string()).collect()
}

/// Waits for a line that has all these fields.
async fn expect_line(cluster: &Cluster, fields: Value) -> Result<()> {
    let has_fields =
        |line: &Value| fields.as_object().into_iter().flatten().all(|(key, value)| line[key] == *value);
    eventually("the line", || async {
        let lines = refusals(cluster);
        ensure!(lines.iter().any(has_fields), "{fields} is not in {lines:#?}");
        Ok(())
    })
    .await
}

#[test]
fn a_refusal_names_its_cause_credential_stream_and_client_but_no_secret() {
    run(async {
        let cluster = start("json").await?;
        let token = create_token(&cluster).await?;
        let signed =
            send(&token.text, "POST", cluster.url(1, "/__ds/signed-urls"), json!({ "stream": "/a" })).await?;
        let signed = signed.expect(200)?.json()?["url"].as_str().unwrap_or_default().to_owned();

        call(&cluster, &token.text, "DELETE", "/a").await?.expect(403)?;
        let cause = "the token lacks the `delete` permission for this path";
        let line =
            json!({ "level": "WARN", "cause": cause, "token": token.id, "path": "/a", "client": CLIENT });
        expect_line(&cluster, line).await?;

        call(&cluster, ADMIN_TOKEN, "DELETE", &format!("/__ds/admin/tokens/{}", token.id))
            .await?
            .expect(200)?;
        call(&cluster, &token.text, "GET", "/a").await?.expect(401)?;
        expect_line(&cluster, json!({ "cause": "the token was revoked", "token": token.id })).await?;

        send("", "GET", signed.clone(), Value::Null).await?.expect(401)?;
        expect_line(&cluster, json!({ "credential": "signed-url", "token": token.id, "path": "/a" })).await?;
        send("", "GET", signed.replace('?', "%3F"), Value::Null).await?.expect(401)?;
        expect_line(&cluster, json!({ "credential": "none", "path": "/a%3Fsignature=" })).await?;

        call(&cluster, OLD_TOKEN, "POST", "/__ds/subscriptions/s/ack").await?.expect(401)?;
        expect_line(&cluster, json!({ "credential": "unknown", "path": "/__ds/subscriptions/s/ack" }))
            .await?;

        let message = "refused an admin request";
        call(&cluster, &token.text, "GET", "/__ds/admin/nodes").await?.expect(401)?;
        expect_line(&cluster, json!({ "message": message, "token": token.id, "client": CLIENT })).await?;
        let on_admin_port = format!("{}/metrics", cluster.node(1).admin().base());
        send(OLD_TOKEN, "GET", on_admin_port, Value::Null).await?.expect(401)?;
        expect_line(&cluster, json!({ "message": message, "path": "/metrics", "client": "127.0.0.1" }))
            .await?;

        let log = cluster.node(1).log();
        for secret in
            [&token.text[token.text.len() - 20..], &signed[signed.len() - 20..], OLD_TOKEN, ADMIN_TOKEN]
        {
            ensure!(!log.contains(secret), "{secret} is in {log}");
        }
        Ok(())
    });
}

#[test]
fn a_flood_neither_fills_the_log_nor_hides_a_quiet_client() {
    run(async {
        let cluster = start("json").await?;
        let token = create_token(&cluster).await?;
        for number in 0..100 {
            call(&cluster, &format!("guess-{number}"), "GET", &format!("/{number}")).await?.expect(401)?;
        }

        call(&cluster, &token.text, "GET", "/quiet").await?.expect(403)?;
        expect_line(&cluster, json!({ "token": token.id, "path": "/quiet" })).await?;

        let lines = refusals(&cluster);
        let omitted: u64 = lines.iter().filter_map(|line| line["omitted"].as_u64()).sum();
        ensure!(lines.len() <= 21 && lines.len() as u64 + omitted == 101, "{lines:#?}");
        Ok(())
    });
}

#[test]
fn the_subject_of_a_jwt_stays_text() {
    run(async {
        let cluster = start("text").await?;
        let claims = json!({ "sub": "a\u{1b}[2J\nERROR \u{202e}forged" }).to_string();
        let jwt = format!("e30.{}.signature", URL_SAFE_NO_PAD.encode(claims));
        call(&cluster, &jwt, "GET", "/a").await?.expect(401)?;

        eventually("the line", || async {
            let log = cluster.node(1).log();
            ensure!(log.contains(r#"credential="jwt" token="a\u{1b}[2J\nERROR \u{202e}forged""#), "{log}");
            Ok(())
        })
        .await
    });
}
