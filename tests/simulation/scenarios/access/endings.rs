//! The permissions for `Headwater-Close-After` and for renewals.

use super::{ADMIN_TOKEN, ENTRY, OWNER};
use crate::scenarios::endings::{CLOSE_AFTER, close, put};
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_harness::batches;
use serde_json::json;

#[test]
fn a_limit_needs_the_same_permission_as_a_closed_stream() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let cases: [(&[&str], u16); 5] = [
            (&["create"], 201),
            (&["create", "append"], 201),
            (&["create", "append", "append-only"], 201),
            (&["create", "append-only"], 403),
            (&["append"], 403),
        ];
        for (number, (allow, status)) in cases.into_iter().enumerate() {
            let client = cluster.client().with_token(&cluster.token("/", allow).await?.text)?;
            for (name, value) in [("stream-closed", "true"), (CLOSE_AFTER, "60")] {
                let request = put(&client, ENTRY, &format!("/{number}/{name}")).header(name, value);
                assert_eq!(request.send().await?.status, status, "{name} with {allow:?}");
            }
        }

        // An operator's default needs no permission of the writer.
        let default = json!({ "prefix": "/chat/", "close_after": "1m" }).to_string();
        cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", "/admin/defaults", &default).await?.expect(200)?;
        let writer = cluster.token("/", &["create", "append-only"]).await?.text;
        cluster.call(ENTRY, &writer, "PUT", "/chat/s", "").await?.expect(201)?;
        let head = cluster.call(ENTRY, &writer, "HEAD", "/chat/s", "").await?.expect(200)?;
        assert_eq!(head.header(CLOSE_AFTER), Some("60"));
        Ok(())
    });
}

#[test]
fn a_renewal_needs_the_permission_to_append() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/a", "/ab"]).await?.text;
        let others =
            cluster.token("/a", &["create", "read", "delete", "trim", "list", "subscribe"]).await?.text;
        let signed = cluster.sign(OWNER, &root, "/a", 60).await?.replace("/a?", "/a/__ds/renew?");
        for node in [OWNER, ENTRY] {
            cluster.call(node, "", "POST", "/a/__ds/renew", "").await?.expect(401)?;
            cluster.call(node, "", "POST", &signed, "").await?.expect(401)?;
            cluster.call(node, &others, "POST", "/a/__ds/renew", "").await?.expect(403)?;
            for permission in ["append", "append-only"] {
                let writer = cluster.token("/a", &[permission]).await?.text;
                cluster.call(node, &writer, "POST", "/a/__ds/renew", "").await?.expect(204)?;
                for outside in ["/ab", "/a/../ab", "/missing"] {
                    cluster
                        .call(node, &writer, "POST", &format!("{outside}/__ds/renew"), "")
                        .await?
                        .expect(403)?;
                }
            }
        }
        Ok(())
    });
}

#[test]
fn a_debt_of_bytes_refuses_no_renewal_and_no_empty_close() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.open_secured(&["/upload", "/reply", "/finished"]).await?;
        let batch = json!({ "stream": "reply", "renew": true }).to_string();

        for node in [OWNER, ENTRY] {
            let request =
                json!({ "prefixes": ["/"], "allow": ["append"], "request_rate": 10, "byte_rate": 10_000 });
            let token = cluster.create_token(node, request).await?.text;
            let post = async |target, body| cluster.call(node, &token, "POST", target, body).await;
            let upload = "x".repeat(4 << 20);
            post("/upload", &upload).await?.expect(204)?;
            post("/reply", "x").await?.expect(429)?;

            post("/reply/__ds/renew", "").await?.expect(204)?;
            let results = batches::results(post("/__ds/appends", &batch).await?)?;
            ensure!(results[0].status == 204, "{}", results[0].describe());

            let client = cluster.client().with_token(&token)?;
            close(&client, node, "/finished").body("x").send().await?.expect(429)?;
            close(&client, node, "/finished").send().await?.expect(204)?;

            let mut statuses = Vec::new();
            for _ in 0..30 {
                statuses.push(post("/reply/__ds/renew", "").await?.status.as_u16());
            }
            ensure!(statuses.contains(&429), "the request rate does not apply: {statuses:?}");
        }
        Ok(())
    });
}
