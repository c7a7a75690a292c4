//! What a routing policy sees of a request, and what happens when it fails or is not loaded.

use crate::harness::operator::{client_address, placed_stream, start};
use crate::harness::{CLIENT_PORT, Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::raw::request;
use headwater_harness::{eventually, prebuilt};
use serde_json::Value;

const REJECT_ALL: &str = "[[route]]\naction = 'reject'\nstatus = 403\n";

async fn activate(cluster: &Cluster, name: &str, config: &str, on_failure: &str) -> Result<()> {
    cluster.write_operator_file("config", config)?;
    cluster
        .command(
            1,
            &["policy", "activate", name, "--config", "config", "--on-failure", on_failure, "--force"],
        )
        .await?;
    cluster.assert_converged().await;
    Ok(())
}

#[test]
fn a_policy_sees_named_headers_rejects_requests_and_fails_closed() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        let get = |path: &str| client.get(url(1, path));
        for stream in ["/ok", "/echo", "/panic"] {
            placed_stream(cluster, 1, stream).await?;
        }
        cluster.api(1).put_policy("probe", prebuilt("probe")?).await?.expect(201)?;
        let error = activate(cluster, "probe", "header Authorization", "refuse").await.unwrap_err();
        ensure!(format!("{error:#}").contains("cannot read credentials"), "{error:#}");
        let config =
            "echo /echo\nroute-panic /panic\nroute-spin /spin\nheader x-tenant\nreject-header x-deny";
        activate(cluster, "probe", config, "refuse").await?;

        let headers = [("X-Tenant", "a"), ("x-tenant", "b"), ("x-other", "c"), ("authorization", "secret")];
        let mut socket = cluster.socket(1, CLIENT_PORT).await?;
        socket.send(request("GET", "/%65cho?offset=-1", &headers, b"")).await?;
        let head = socket.head().await?;
        let body = socket.body(&head).await?;
        let seen = serde_json::from_slice::<Value>(&body)?;
        let address = client_address(cluster).await?;
        assert_eq!(seen["detail"], format!("path=/echo host=test client={address} headers=x-tenant:a, b"));
        for (status, retry_after) in [(403, None), (429, Some("1")), (503, Some("1"))] {
            let response = get("/ok").header("x-deny", &status.to_string()).send().await?.expect(status)?;
            assert_eq!(response.header("retry-after"), retry_after);
        }
        get("/ok").header("x-tenant", &"x".repeat(8_000)).send().await?.expect(200)?;
        get("/ok").header("x-tenant", &"x".repeat(9_000)).send().await?.expect(431)?;
        for (source, status) in [("/echo", 403), ("/ok/../%65cho", 403), ("/ok", 201)] {
            client.put(url(1, "/fork")).header("stream-forked-from", source).send().await?.expect(status)?;
        }

        // Enough consecutive failures to suspend a policy that falls back.
        for path in ["/panic", "/spin"].repeat(60) {
            get(path).send().await?.expect(503)?;
        }
        get("/ok").send().await?.expect(200)?;
        get("/echo").send().await?.expect(403)?;

        // Cached results interrupt a series of failures.
        activate(cluster, "probe", config, "fallback").await?;
        for _ in 0..110 {
            get("/panic").send().await?.expect(200)?;
            get("/echo").send().await?.expect(403)?;
        }
        Ok(())
    });
}

#[test]
fn a_node_that_has_not_compiled_the_policy_admits_no_request() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.api(1).put_policy("rules", prebuilt("rules")?).await?.expect(201)?;
        activate(cluster, "rules", REJECT_ALL, "fallback").await?;
        cluster.fail_point(2, "policy.compile", "error");
        cluster.start(2).await;
        let client = cluster.client();
        let create = || client.put(url(2, "/s")).send();
        let response = create().await?.expect(503)?;
        ensure!(response.text().contains("the active policy is not loaded"), "{}", response.text());
        cluster.fail_point(2, "policy.compile", "off");
        eventually("the policy to be compiled", || async { create().await?.expect(403) }).await?;
        Ok(())
    });
}
