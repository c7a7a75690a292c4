//! Every route of both listeners with every kind of bad credential, and the spellings of a path.

use super::{ADMIN_TOKEN, ALL, ENTRY, OWNER, READ_TOKEN};
use crate::harness::{Cluster, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;
use headwater_harness::openapi::Description;
use http_body_util::{BodyExt, Empty};
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[derive(Clone, Copy)]
enum Need {
    Nothing,
    /// Any of these permissions.
    Permission(&'static [&'static str]),
    /// Any valid token, because each entry is authorized by itself.
    AnyToken,
    /// The token of a subscription's wake.
    WorkerToken,
}

const SUBSCRIBE: Need = Need::Permission(&["subscribe"]);
const WEBHOOK: &str = r#"{"type":"webhook","pattern":"jobs/*","webhook":{"url":"https://worker.example/"}}"#;

/// The route, what it needs, a body, and the status with a sufficient token.
const CLIENT_ROUTES: &[(&str, Need, &str, u16)] = &[
    ("OPTIONS /{stream}", Need::Nothing, "", 204),
    ("PUT /{stream}", Need::Permission(&["create"]), "", 200),
    ("POST /{stream}", Need::Permission(&["append"]), "x", 204),
    ("GET /{stream}", Need::Permission(&["read"]), "", 200),
    ("HEAD /{stream}", Need::Permission(&["read", "append"]), "", 200),
    ("POST /{stream}/__ds/renew", Need::Permission(&["append"]), "", 204),
    ("POST /{root}/__ds/appends", Need::AnyToken, r#"{"stream":"/a/s","renew":true}"#, 200),
    // Without an offset.
    ("POST /{stream}/__ds/trim", Need::Permission(&["trim"]), "", 400),
    ("GET /{root}/__ds/streams", Need::Permission(&["list"]), "", 200),
    ("GET /{root}/__ds/usage", Need::Permission(&["list"]), "", 200),
    ("GET /{root}/__ds/subscriptions", Need::Permission(&["list"]), "", 200),
    ("POST /{root}/__ds/signed-urls", Need::Permission(&["read"]), r#"{"stream":"/a/s"}"#, 200),
    ("GET /__ds/health", Need::Nothing, "", 200),
    ("HEAD /__ds/health", Need::Nothing, "", 200),
    ("GET /__ds/started", Need::Nothing, "", 200),
    ("HEAD /__ds/started", Need::Nothing, "", 200),
    ("GET /__ds/ready", Need::Nothing, "", 200),
    ("HEAD /__ds/ready", Need::Nothing, "", 200),
    ("GET /{root}/__ds/jwks.json", Need::Nothing, "", 200),
    ("PUT /{root}/__ds/subscriptions/{subscription}", SUBSCRIBE, WEBHOOK, 201),
    ("PATCH /{root}/__ds/subscriptions/{subscription}", SUBSCRIBE, r#"{"lease_ttl_ms":5000}"#, 200),
    ("GET /{root}/__ds/subscriptions/{subscription}", SUBSCRIBE, "", 200),
    ("POST /{root}/__ds/subscriptions/{subscription}/streams", SUBSCRIBE, r#"{"streams":["t"]}"#, 204),
    ("DELETE /{root}/__ds/subscriptions/{subscription}/streams/{stream}", SUBSCRIBE, "", 204),
    // A webhook subscription cannot be claimed.
    ("POST /{root}/__ds/subscriptions/{subscription}/claim", SUBSCRIBE, r#"{"worker":"w"}"#, 400),
    ("POST /{root}/__ds/subscriptions/{subscription}/callback", Need::WorkerToken, "{}", 401),
    ("POST /{root}/__ds/subscriptions/{subscription}/ack", Need::WorkerToken, "{}", 401),
    ("POST /{root}/__ds/subscriptions/{subscription}/release", Need::WorkerToken, "{}", 401),
    ("DELETE /{root}/__ds/subscriptions/{subscription}", SUBSCRIBE, "", 204),
    ("DELETE /{stream}", Need::Permission(&["delete"]), "", 204),
];

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Anyone,
    Reader,
    Operator,
}

const ADMIN_ROUTES: &[(&str, Role)] = &[
    ("GET /admin/access", Role::Reader),
    ("GET /admin/balance", Role::Reader),
    ("GET /admin/cluster", Role::Reader),
    ("DELETE /admin/defaults", Role::Operator),
    ("GET /admin/defaults", Role::Reader),
    ("POST /admin/defaults", Role::Operator),
    ("GET /admin/erasure", Role::Reader),
    ("POST /admin/erasure", Role::Operator),
    ("GET /admin/events", Role::Reader),
    ("GET /admin/explain", Role::Reader),
    ("GET /admin/explain/scenario", Role::Reader),
    ("DELETE /admin/holds", Role::Operator),
    ("GET /admin/holds", Role::Reader),
    ("POST /admin/holds", Role::Operator),
    ("GET /admin/labels", Role::Reader),
    ("POST /admin/labels", Role::Operator),
    ("GET /admin/nodes", Role::Reader),
    ("DELETE /admin/nodes/{node}", Role::Operator),
    ("GET /admin/nodes/{node}", Role::Reader),
    ("POST /admin/nodes/{node}", Role::Operator),
    ("POST /admin/nodes/{node}/readmit", Role::Operator),
    ("POST /admin/nodes/{node}/remove", Role::Operator),
    ("GET /admin/openapi/{listener}", Role::Reader),
    ("POST /admin/pins", Role::Operator),
    ("DELETE /admin/pins/{pin}", Role::Operator),
    ("POST /admin/pins/{pin}", Role::Operator),
    ("GET /admin/placements", Role::Reader),
    ("GET /admin/policies", Role::Reader),
    ("POST /admin/policies/activate", Role::Operator),
    ("POST /admin/policies/rollback", Role::Operator),
    ("DELETE /admin/policies/shadow", Role::Operator),
    ("GET /admin/policies/shadow", Role::Reader),
    ("POST /admin/policies/shadow", Role::Operator),
    ("DELETE /admin/policies/{policy}", Role::Operator),
    ("PUT /admin/policies/{policy}", Role::Operator),
    ("GET /admin/policies/{policy}/component", Role::Reader),
    ("POST /admin/policies/{policy}/preview", Role::Reader),
    ("POST /admin/policies/{policy}/rehearse", Role::Reader),
    ("POST /admin/policies/{policy}/simulate", Role::Reader),
    ("GET /admin/policy-failures", Role::Reader),
    ("GET /admin/policy-routes", Role::Reader),
    ("GET /admin/problems", Role::Reader),
    ("POST /admin/purge", Role::Operator),
    ("DELETE /admin/quotas", Role::Operator),
    ("GET /admin/quotas", Role::Reader),
    ("POST /admin/quotas", Role::Operator),
    ("GET /admin/rebalance", Role::Reader),
    ("POST /admin/rebalance", Role::Operator),
    ("POST /admin/rebalance/auto", Role::Operator),
    ("GET /admin/shipped-policies", Role::Reader),
    ("POST /admin/shipped-policies/{policy}", Role::Operator),
    ("POST /admin/state", Role::Operator),
    ("GET /admin/streams", Role::Reader),
    ("GET /admin/streams/{stream}", Role::Reader),
    ("POST /admin/streams/{stream}/accept-loss", Role::Operator),
    ("POST /admin/streams/{stream}/retention", Role::Operator),
    ("POST /admin/streams/{stream}/trim", Role::Operator),
    ("POST /admin/streams/{stream}/ttl", Role::Operator),
    ("GET /admin/subscriptions", Role::Reader),
    ("POST /admin/tail", Role::Operator),
    ("GET /admin/tokens", Role::Reader),
    ("POST /admin/tokens", Role::Operator),
    ("DELETE /admin/tokens/{token}", Role::Operator),
    ("GET /admin/top", Role::Reader),
    ("GET /admin/traffic", Role::Reader),
    ("GET /admin/traffic/history", Role::Reader),
    ("DELETE /admin/transfer", Role::Operator),
    ("POST /admin/transfer", Role::Operator),
    ("GET /admin/upgrade", Role::Reader),
    ("POST /admin/upgrade/finalize", Role::Operator),
    ("GET /admin/usage", Role::Reader),
    ("GET /health", Role::Anyone),
    ("GET /metrics", Role::Reader),
    ("GET /ready", Role::Anyone),
];

/// The routes that are open to `manage`, each with a query, a body, and the status if the token is for another
/// prefix than `/a/`. Every other route is closed.
const MANAGED_ROUTES: &[(&str, &str, &str, u16)] = &[
    ("GET /admin/access", "", "", 200),
    ("GET /admin/defaults", "", "", 200),
    ("POST /admin/defaults", "", r#"{"prefix":"/a/b/","ttl":"1d"}"#, 403),
    ("DELETE /admin/defaults", "?prefix=/a/b/", "", 403),
    ("GET /admin/holds", "", "", 200),
    ("POST /admin/holds", "", r#"{"prefix":"/a/b/"}"#, 403),
    ("GET /admin/labels", "?prefix=/a/", "", 403),
    ("POST /admin/labels", "", r#"{"prefix":"/a/b/","set":{"plan":"pro"}}"#, 403),
    ("GET /admin/quotas", "", "", 200),
    ("POST /admin/quotas", "", r#"{"prefix":"/a/b/","streams":1}"#, 403),
    ("DELETE /admin/quotas", "?prefix=/a/b/", "", 403),
    ("GET /admin/streams/{stream}", "", "", 403),
    ("POST /admin/streams/{stream}/retention", "", r#"{"age":"1d"}"#, 403),
    ("POST /admin/streams/{stream}/ttl", "", r#"{"ttl":"1d"}"#, 403),
    ("GET /admin/tokens", "", "", 200),
    ("POST /admin/tokens", "", r#"{"prefixes":["/a/b/"],"allow":["read"]}"#, 403),
    ("DELETE /admin/tokens/{token}", "", "", 404),
    ("GET /admin/usage", "?prefix=/a/", "", 403),
];

/// Fails unless the table has exactly the routes of an OpenAPI document.
fn check_complete<'a>(document: &Value, table: impl Iterator<Item = &'a str>) -> Result<()> {
    let mut documented = BTreeSet::new();
    for (path, item) in document["paths"].as_object().context("no paths")? {
        let methods = item.as_object().context("no operations")?.keys().filter(|key| *key != "parameters");
        documented.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let table: BTreeSet<String> = table.map(str::to_owned).collect();
    let differences: Vec<_> = documented.symmetric_difference(&table).collect();
    ensure!(differences.is_empty(), "the table and the OpenAPI document differ in {differences:#?}");
    Ok(())
}

/// The method and a path of a route.
fn fill<'a>(route: &'a str, stream: &str) -> (&'a str, String) {
    let (method, path) = route.split_once(' ').expect("a method and a path");
    let path = path.replace("{stream}", stream).replace("{root}", "a").replace("{listener}", "admin");
    (method, path.replace("{node}", "9").replace(['{', '}'], ""))
}

impl Cluster {
    /// Credentials that no listener accepts, each with its kind.
    async fn bad_credentials(&self) -> Result<Vec<(&'static str, String)>> {
        let (valid, revoked) = (self.token("/", &ALL).await?, self.token("/", &ALL).await?);
        let expired =
            self.create_token(OWNER, json!({ "prefixes": ["/"], "allow": ALL, "expires": "2s" })).await?;
        // Both nodes cache them while they are valid.
        for token in [&valid, &revoked, &expired] {
            for node in [OWNER, ENTRY] {
                self.call(node, &token.text, "GET", "/__ds/streams", "").await?.expect(200)?;
            }
        }
        self.revoke(OWNER, &revoked).await?.expect(200)?;
        sleep_ms(2_000).await;
        Ok(vec![
            ("no", String::new()),
            ("malformed", "nonsense".to_owned()),
            ("unknown", valid.text.replace(&valid.id, "0123456789abcdef")),
            ("wrong", expired.text.replace(&expired.id, &valid.id)),
            ("expired", expired.text),
            ("revoked", revoked.text),
        ])
    }

    /// The owner's status for a request that a node without `--auth required` has forwarded.
    async fn forwarded_status(&self, token: &str, method: &str, path: &str) -> Result<u16> {
        let request = http::Request::builder().method(method).uri(path).header("headwater-time-left", "5000");
        let request = request.header("authorization", format!("Bearer {token}"));
        let request = request.body(Empty::new().map_err(|never| match never {}).boxed_unsync())?;
        Ok(self.forward(ENTRY, OWNER, request).await?.status().as_u16())
    }
}

#[test]
fn every_client_route_checks_its_credential() {
    scenario(async |cluster| {
        check_complete(Description::clients().document(), CLIENT_ROUTES.iter().map(|route| route.0))?;
        // The flag must not open anything while credentials are required.
        cluster.start_secured(&["--allow-listing"]).await?;
        let root = cluster.open_secured(&["/a/s"]).await?;
        let mut invalid = cluster.bad_credentials().await?;
        invalid.push(("admin", ADMIN_TOKEN.to_owned()));
        let other_prefix = cluster.token("/b/", &ALL).await?;
        for &(route, need, body, success) in CLIENT_ROUTES {
            let ((method, path), (_, missing)) = (fill(route, "a/s"), fill(route, "a/missing"));
            let mut cases: Vec<_> = invalid.iter().map(|(kind, token)| (*kind, token.clone(), 401)).collect();
            let mut sufficient = root.text.clone();
            match need {
                Need::Nothing => (cases, sufficient) = (Vec::new(), String::new()),
                Need::AnyToken | Need::WorkerToken => {}
                Need::Permission(any) => {
                    let others: Vec<_> = ALL.into_iter().filter(|it| !any.contains(it)).collect();
                    cases.push(("other prefix", other_prefix.text.clone(), 403));
                    cases.push(("other permissions", cluster.token("/", &others).await?.text, 403));
                    sufficient = cluster.token("/a/", &any[..1]).await?.text;
                }
            }
            for (kind, token, status) in cases {
                let what = || format!("{route} with {kind} token");
                let denied = cluster
                    .call(ENTRY, &token, method, &path, body)
                    .await?
                    .expect(status)
                    .with_context(what)?;
                let absent = cluster
                    .call(OWNER, &token, method, &missing, body)
                    .await?
                    .expect(status)
                    .with_context(what)?;
                ensure!(
                    denied.body == absent.body && denied.headers.keys().eq(absent.headers.keys()),
                    what()
                );
                if !path.contains("__ds") {
                    ensure!(cluster.forwarded_status(&token, method, &path).await? == status, what());
                }
            }
            cluster.call(ENTRY, &sufficient, method, &path, body).await?.expect(success).context(route)?;
        }
        for (method, path) in
            [("PATCH", "/a/s"), ("GET", "/"), ("GET", "/__ds/unknown"), ("GET", "/a?live=x")]
        {
            cluster.call(ENTRY, "", method, path, "").await?.expect(401)?;
        }
        Ok(())
    });
}

/// Checks the headers of an admin response on the client port.
fn check_public(response: &Response) -> Result<()> {
    let has_cors = response.headers.keys().any(|name| name.as_str().starts_with("access-control-"));
    ensure!(!has_cors && response.header("cache-control") == Some("no-store"), "{:?}", response.headers);
    Ok(())
}

#[test]
fn every_admin_route_checks_its_credential() {
    scenario(async |cluster| {
        cluster.start_secured(&["--public-admin"]).await?;
        let document =
            cluster.call_admin(OWNER, READ_TOKEN, "GET", "/admin/openapi/admin", "").await?.json()?;
        check_complete(&document, ADMIN_ROUTES.iter().map(|route| route.0))?;
        for (token, role) in [(READ_TOKEN, "reader"), (ADMIN_TOKEN, "operator")] {
            let access = cluster.call_admin(ENTRY, token, "GET", "/admin/access", "").await?.json()?;
            ensure!(access["role"] == role, "{access}");
        }
        let mut invalid = cluster.bad_credentials().await?;
        invalid.push(("stream", cluster.token("/", &ALL).await?.text));
        let admin = cluster.token("/", &["admin"]).await?.text;
        let manager = cluster.token("/", &[&ALL[..], &["trim", "manage"]].concat()).await?.text;
        let undocumented = [("GET /admin/faults", Role::Reader), ("POST /admin/faults", Role::Operator)];
        for &(route, role) in ADMIN_ROUTES.iter().chain(&undocumented) {
            let managed = MANAGED_ROUTES.iter().find(|managed| managed.0 == route);
            let (method, path) = fill(route, "a/s");
            let path = path + managed.map_or("", |managed| managed.1);
            let status = async |token: &str| {
                let status = cluster.call_admin(ENTRY, token, method, &path, "").await?.status.as_u16();
                if role != Role::Anyone {
                    let public = cluster.call(ENTRY, token, method, &format!("/__ds{path}"), "").await?;
                    check_public(&public).context(route)?;
                    // A change can conflict with the same one that the admin port has just made.
                    let is_repeated = method != "GET" && status == 200 && public.status == 409;
                    ensure!(public.status == status || is_repeated, "{route}: {}", public.describe());
                }
                anyhow::Ok(status)
            };
            for (kind, token) in &invalid {
                let expected = if role == Role::Anyone { 200 } else { 401 };
                ensure!(status(token).await? == expected, "{route} with {kind} token");
            }
            let reader = status(READ_TOKEN).await?;
            ensure!(reader != 401 && (reader == 403) == (role == Role::Operator), "{route}: {reader}");
            let operator = status(ADMIN_TOKEN).await?;
            ensure!(!matches!(operator, 401 | 403), "{route}");
            let stored = status(&admin).await?;
            ensure!(stored == operator || (operator, stored) == (200, 409), "{route} with admin: {stored}");

            let is_open = role == Role::Anyone || managed.is_some();
            let managing = status(&manager).await?;
            ensure!(managing != 401 && (managing != 403) == is_open, "{route} with manage: {managing}");
        }
        Ok(())
    });
}

#[test]
fn every_route_that_is_open_to_managers_checks_the_prefix() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.open_secured(&["/a/s"]).await?;
        let inside = cluster.token("/a/", &["manage", "read"]).await?.text;
        let outside = cluster.token("/a/c/", &["manage", "read"]).await?.text;
        let tenant = cluster.token("/a/b/", &["read"]).await?;

        for &(route, query, body, refusal) in MANAGED_ROUTES {
            let with_token = route.replace("{token}", &tenant.id);
            let (method, path) = fill(&with_token, "a/s");
            let target = format!("{path}{query}");
            for (token, status) in [(&outside, refusal), (&inside, 200)] {
                cluster
                    .call_admin(ENTRY, token, method, &target, body)
                    .await?
                    .expect(status)
                    .context(route)?;
            }
        }
        Ok(())
    });
}

#[test]
fn no_spelling_escapes_a_scope() {
    scenario(async |cluster| {
        cluster.start_secured(&["--public-prefix", "/a/public/"]).await?;
        cluster.open_secured(&["/a/s", "/a/public/s", "/b/s", "/ab"]).await?;
        let token = cluster.token("/a", &ALL).await?.text;
        let fork = async |target: &str, source: &str, token: &str| {
            let client = cluster.client();
            let request = client.put(url(ENTRY, target)).header("stream-forked-from", source);
            request.header("authorization", &format!("Bearer {token}")).send().await
        };
        for outside in [
            "/b/s",
            "/b/missing",
            "/ab",
            "/A/s",
            "//a/s",
            "/a%2Fs",
            "/a/../b/s",
            "/a/%2e%2E/b/s",
            "/a/public/../../b/s",
            "/a//../../b/s",
            "/a/./.././%62/s",
        ] {
            cluster.call(ENTRY, "", "GET", outside, "").await?.expect(401)?;
            for method in ["GET", "PUT", "DELETE"] {
                cluster.call(ENTRY, &token, method, outside, "").await?.expect(403)?;
            }
            fork("/a/fork", outside, &token).await?.expect(403)?;
            let sign = json!({ "stream": outside }).to_string();
            cluster.call(ENTRY, &token, "POST", "/__ds/signed-urls", &sign).await?.expect(403)?;
            let list = format!("/a/__ds/streams?prefix={}", outside.replace('%', "%25"));
            cluster.call(ENTRY, &token, "GET", &list, "").await?.expect(403)?;
            let subscription = format!("{outside}/__ds/subscriptions/x");
            cluster.call(ENTRY, &token, "PUT", &subscription, WEBHOOK).await?.expect(403)?;
        }
        for reserved in
            ["/a/__ds/../../b/s", "/__ds/subscriptions/x", "/b/%5F_ds/subscriptions/x", "/__ds/streams"]
        {
            cluster.call(ENTRY, &token, "GET", reserved, "").await?.expect(403)?;
        }
        let pattern = WEBHOOK.replace("jobs/*", "../b/*");
        cluster.call(ENTRY, &token, "PUT", "/a/__ds/subscriptions/x", &pattern).await?.expect(400)?;
        for inside in ["/%61/s", "/b/../a/s"] {
            ensure!(cluster.call(ENTRY, &token, "GET", inside, "").await?.expect(200)?.text() == "first,");
        }
        let creator = cluster.token("/a/", &["create"]).await?.text;
        for source in ["/a/s", "/a/public/s"] {
            fork("/a/fork", source, &creator).await?.expect(403)?;
        }
        fork("/a/fork", "/a/s", &token).await?.expect(201)?;
        Ok(())
    });
}

#[test]
fn a_worker_is_woken_through_a_stream_on_another_node() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/a/job", "/a/wakes"]).await?.text;
        let transfer = json!({ "stream": "/a/wakes", "to": ENTRY }).to_string();
        cluster
            .call_admin(OWNER, ADMIN_TOKEN, "POST", "/admin/nodes/2", r#"{"slots":1}"#)
            .await?
            .expect(200)?;
        cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", "/admin/transfer", &transfer).await?.expect(202)?;
        until(|| cluster.owner(OWNER, "/a/wakes") == Some(ENTRY)).await;

        let path = "/a/__ds/subscriptions/w";
        let body = json!({ "type": "pull-wake", "pattern": "job", "wake_stream": "wakes" }).to_string();
        let subscriber = cluster.token("/a/", &["subscribe"]).await?.text;
        cluster.call(3, &subscriber, "PUT", path, &body).await?.expect(403)?;
        cluster.call(3, &root, "PUT", path, &body).await?.expect(201)?;
        let change = r#"{"lease_ttl_ms":60000}"#;
        cluster.call(ENTRY, &subscriber, "PATCH", path, change).await?.expect(403)?;
        cluster.call(ENTRY, &root, "PATCH", path, change).await?.expect(200)?;
        cluster.call(3, &root, "POST", "/a/job", "work").await?.expect(204)?;
        until(|| cluster.parts(OWNER).subscriptions.counters().wake_events == 1).await;

        let claim =
            cluster.call(3, &subscriber, "POST", &format!("{path}/claim"), r#"{"worker":"w"}"#).await?;
        let claim = claim.expect(200)?.json()?;
        let worker = claim["token"].as_str().context("no token")?;
        let ack = json!({ "wake_id": claim["wake_id"], "generation": claim["generation"] }).to_string();
        cluster.call(ENTRY, worker, "POST", &format!("{path}/ack"), &ack).await?.expect(200)?;
        cluster.call(ENTRY, worker, "POST", "/b/__ds/subscriptions/w/ack", &ack).await?.expect(401)?;
        cluster.call(ENTRY, worker, "GET", "/a/job", "").await?.expect(401)?;
        Ok(())
    });
}
