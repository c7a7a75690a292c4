//! Only a tenant's own requests are in its totals.

use super::{ADMIN_TOKEN, ALL, ENTRY, OWNER};
use crate::harness::sleep_ms;
use crate::scenarios::scenario;
use anyhow::ensure;
use serde_json::json;

#[test]
fn a_stranger_neither_bills_a_tenant_nor_creates_totals() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.open_secured(&["/t/a/s"]).await?;
        let tenant = cluster.token("/t/a/", &ALL).await?;
        let neighbour = cluster.token("/t/b/", &ALL).await?;
        let quota = json!({ "prefix": "/t/", "each": true, "streams": 5 }).to_string();
        cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", "/admin/quotas", &quota).await?.expect(200)?;

        for (token, status) in [("", 401), (neighbour.text.as_str(), 403)] {
            for (method, path) in [
                ("POST", "/t/a/s"),
                ("GET", "/t/a/s"),
                ("POST", "/t/a/s/__ds/renew"),
                ("GET", "/t/a/__ds/usage"),
                ("PUT", "/t/invented/s"),
            ] {
                cluster.call(ENTRY, token, method, path, "").await?.expect(status)?;
            }
        }
        cluster.call(OWNER, &tenant.text, "POST", "/t/a/s", "own").await?.expect(204)?;
        sleep_ms(15_000).await;

        let own =
            cluster.call(ENTRY, &tenant.text, "GET", "/t/a/__ds/usage", "").await?.expect(200)?.json()?;
        ensure!(own["total"]["requests"] == 1 && own["total"]["appended_bytes"] == 3, "{own}");
        let all =
            cluster.call_admin(OWNER, ADMIN_TOKEN, "GET", "/admin/usage?prefix=/t/", "").await?.json()?;
        ensure!(all["segments"] == json!([own["total"]]), "{all}");
        Ok(())
    });
}
