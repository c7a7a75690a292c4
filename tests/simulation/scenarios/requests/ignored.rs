//! A destructive request with a condition, a parameter or a body that it would ignore changes nothing.

use crate::harness::operator::start;
use crate::harness::{NODES, url};
use crate::scenarios::endings::{expect_problem, put};
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use serde_json::json;

const CONDITIONS: [(&str, &str); 6] = [
    ("if-none-match", "*"),
    ("if-unmodified-since", "Thu, 01 Jan 1970 00:00:00 GMT"),
    ("stream-expected-offset", "0"),
    ("range", "bytes=0-1"),
    ("content-range", "bytes 0-1/4"),
    ("headwater-stream-tag", "\"stream-0\""),
];
const DRY_RUN: &str = r#"{"dry_run":true}"#;
/// The ends of the paths whose `POST` changes nothing.
const READS: [&str; 4] = ["/tail", "/simulate", "/preview", "/rehearse"];

#[test]
fn every_admin_change_refuses_what_it_would_ignore() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        put(&cluster.client(), 1, "/s").body("a").create().await?;
        let admin = cluster.api(1);
        let before = cluster.command(1, &["export"]).await?;

        let document = admin.get("/admin/openapi/admin").await?.json()?;
        let mut changes = 0;
        for (route, item) in document["paths"].as_object().context("no paths")? {
            if READS.iter().any(|end| route.ends_with(end)) {
                continue;
            }

            let path = route.replace("{node}", "2").replace("{stream}", "s").replace(['{', '}'], "");
            for method in ["POST", "PUT", "DELETE"] {
                let Some(operation) = item.get(method.to_lowercase()) else { continue };
                changes += 1;

                let dry_run =
                    admin.request(method, &format!("{path}?dry_run=true"), |request| request).await?;
                let mut refusals = vec![(dry_run, 400, "`dry_run`")];
                for (name, value) in CONDITIONS {
                    let response =
                        admin.request(method, &path, |request| request.header(name, value)).await?;
                    refusals.push((response, 400, name));
                }
                let tagged =
                    admin.request(method, &path, |request| request.header("if-match", "\"1\"")).await?;
                refusals.push((tagged, 412, "If-Match"));
                if operation["requestBody"].is_null() {
                    let response = admin.request(method, &path, |request| request.body(DRY_RUN)).await?;
                    refusals.push((response, 400, "takes no body"));
                }

                for (response, status, cause) in refusals {
                    let is_refused = response.status == status && response.text().contains(cause);
                    ensure!(is_refused, "{method} {path}: {}", response.describe());
                }
            }
        }
        ensure!(changes > 30, "the document has only {changes} changes");

        let trim = admin.post("/admin/streams/s/trim?dry_run=true", &json!({ "before": "now" })).await?;
        trim.expect(400)?;
        admin.post("/admin/tail?trace=1", &json!({ "stream": "/s" })).await?.expect(200)?;
        assert_eq!(cluster.command(1, &["export"]).await?, before);
        assert_eq!(admin.node(2).await?["draining"], false);
        cluster.expect_content("/s", "a").await
    });
}

#[test]
fn deletes_trims_and_closes_refuse_what_they_would_ignore() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let created = put(&client, 1, "/s").body("a").create().await?;
        let trim = format!("/s/__ds/trim?before={}", created.next_offset().context("no offset")?);
        let subscription = "/__ds/subscriptions/a";
        let spec = json!({ "type": "pull-wake", "streams": ["s"], "wake_stream": "wake" });
        client.put(url(1, subscription)).body(spec.to_string()).send().await?.expect(201)?;
        let link = format!("{subscription}/streams/s");
        let removals =
            [("POST", trim.as_str()), ("DELETE", &link), ("DELETE", subscription), ("DELETE", "/s")];

        for node in NODES {
            for (method, path) in removals {
                let request = client.request(method, url(node, path));
                for (name, value) in CONDITIONS {
                    expect_problem(request.clone().header(name, value).follow().await?, 400, "header")?;
                }
                expect_problem(request.body(DRY_RUN).follow().await?, 400, "invalid-body")?;
            }

            let close = client.post(url(node, "/s")).header("stream-closed", "true");
            expect_problem(close.header("if-none-match", "*").follow().await?, 400, "header")?;
            for method in ["PATCH", "DELETE"] {
                let request = client.request(method, url(node, subscription)).header("if-match", "\"1\"");
                expect_problem(request.body("{}").send().await?, 400, "header")?;
            }
        }
        cluster.expect_content("/s", "a").await?;
        client.get(url(1, subscription)).send().await?.expect(200)?;

        // An empty object asks for nothing, and a proxy may need parameters of its own.
        let other =
            NODES.into_iter().find(|node| Some(*node) != cluster.owner(1, "/s")).context("no node")?;
        for (method, path) in removals {
            let query = if method == "DELETE" { "?tenant=a" } else { "" };
            let request = client.request(method, url(other, &format!("{path}{query}")));
            request.body("{}").follow().await?.expect(204)?;
        }
        Ok(())
    });
}
