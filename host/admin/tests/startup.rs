//! The admin listener before a node is attached. As a unit test, this would compile every handler a second time.

use headwater_node_admin::Settings;
use headwater_node_env::Env;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn response_to(env: &Env, address: &str, method: &str, path: &str, credentials: &str) -> String {
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: {credentials}\r\nConnection: close\r\n\r\n"
    );
    let mut connection = env.net.connect(address).await.expect("cannot connect");
    connection.write_all(request.as_bytes()).await.expect("cannot send the request");

    let mut response = Vec::new();
    connection.read_to_end(&mut response).await.expect("cannot read the response");
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn authorization_and_startup_are_checked_before_routing() {
    let env = Env::real();
    let listener = env.net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local().to_string();
    let settings = Settings {
        is_token_generated: false,
        token: Some("secret".to_owned()),
        read_token: None,
        https: false,
        client_timeout: Duration::from_secs(60),
    };
    tokio::spawn(settings.build(env.clone()).serve(listener));

    for (method, path, anonymous, authorized) in [
        ("GET", "/health", 200, 200),
        ("POST", "/health", 200, 200),
        ("HEAD", "/ready", 503, 503),
        ("GET", "/", 200, 200),
        ("GET", "/dashboard/app.js", 200, 200),
        ("GET", "/dashboard/unknown", 401, 503),
        ("GET", "/metrics", 401, 503),
        ("GET", "/unknown", 401, 503),
        ("PUT", "/admin/cluster", 401, 503),
        ("GET", "/admin/nodes/x", 401, 503),
        ("POST", "/admin/streams/a/b/trim", 401, 503),
        ("PUT", "/admin/faults", 401, 503),
    ] {
        for (credentials, status) in [("", anonymous), ("Bearer secret", authorized)] {
            let response = response_to(&env, &address, method, path, credentials).await;
            let (head, _) = response.split_once("\r\n\r\n").unwrap();
            assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{method} {path}: {head}");
            assert!(!head.to_lowercase().contains("\r\nallow:"), "{method} {path}: {head}");
        }
    }
}
