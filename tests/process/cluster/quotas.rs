//! `headwater usage` and `headwater quota`.

use anyhow::{Result, ensure};
use headwater_harness::{cluster, eventually, run};
use serde_json::{Value, json};

#[test]
fn a_tenant_reaches_its_quota_and_gets_a_larger_one() {
    run(async {
        let cluster = cluster!().nodes(1).start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        let limits = ["--streams", "2", "--bytes", "1KiB", "--live-readers", "0"];
        node.command(&[&["quota", "set", "/tenants/", "--each"][..], &limits].concat()).await?;
        for name in ["/tenants/a/1", "/tenants/a/2", "/tenants/b/1"] {
            client.put(node.url(name)).body("12345").create().await?;
        }
        let problem = client.put(node.url("/tenants/a/3")).send().await?.expect(403)?.text();
        ensure!(problem.contains("quota-exceeded") && problem.contains("/tenants/a/"), "{problem}");
        client.get(node.url("/tenants/a/1?offset=-1&live=long-poll")).send().await?.expect(429)?;
        client.get(node.url("/tenants/a/1?offset=-1")).send().await?.expect(200)?;

        let lines = node.command(&["usage", "/tenants", "--json"]).await?;
        let quota = json!({ "streams": 2, "bytes": 1024, "live_readers": 0, "request_rate": null, "byte_rate": null });
        let segments = lines.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        let stored =
            |usage: &Value| json!([usage["prefix"], usage["streams"], usage["bytes"], usage["quota"]]);
        assert_eq!(
            Vec::from_iter(segments.iter().map(stored)),
            [json!(["/tenants/a/", 2, 10, quota]), json!(["/tenants/b/", 1, 5, quota])]
        );
        let table = node.command(&["usage", "/tenants/"]).await?;
        let rows = Vec::from_iter(table.lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" ")));
        ensure!(rows[1].starts_with("/tenants/a/ 2 10 B 2 1.0 KiB 0 streams "), "{table}");
        assert_eq!(rows[3], "/tenants/ (total) 3 15 B - - - - - - - -");

        // One node knows all of its bytes, so the refusal is immediate.
        client.append(node.url("/tenants/b/1"), "x".repeat(1024)).await?;
        let append =
            || client.post(node.url("/tenants/b/1")).content_type("application/octet-stream").body("x");
        append().send().await?.expect(403)?;
        node.command(&["quota", "set", "/tenants/b", "--bytes", "1MiB"]).await?;
        eventually("the larger quota", || async { append().send().await?.expect(204) }).await?;

        let mistake = node.try_command(&["quota", "remove", "/tenants/"]).await?;
        ensure!(
            mistake.status.code() == Some(1) && String::from_utf8(mistake.stderr)?.contains("add --each")
        );
        node.command(&["quota", "remove", "/tenants/", "--each"]).await?;
        client.put(node.url("/tenants/a/3")).create().await?;
        let list = node.command(&["quota", "list"]).await?;
        ensure!(list.lines().count() == 2 && list.contains("/tenants/b/"), "{list}");
        Ok(())
    });
}
