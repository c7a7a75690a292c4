//! What the read-only admin token may try.

use super::{ADMIN_TOKEN, OWNER, READ_TOKEN};
use crate::harness::operator::expect_on;
use crate::scenarios::scenario;
use anyhow::ensure;

const RULES: &str = "nodes.1.labels.kind = 'a'
[policy]
path = 'builtin:rules'
config = 'place = [{ prefix = \"/a/\", require = { kind = \"a\" } }]'";

#[test]
fn the_read_only_token_runs_dry_runs_and_changes_nothing() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.open_secured(&["/a/s"]).await?;
        cluster.write_operator_file("/t/read", READ_TOKEN)?;
        cluster.write_operator_file("/t/admin", ADMIN_TOKEN)?;
        cluster.write_operator_file("/t/rules.toml", RULES)?;
        let run = async |token: &str, line: &str, code: u8, text: &str| {
            let output =
                expect_on(cluster, OWNER, &format!("{line} --token-file /t/{token}"), code, &[text]).await?;
            ensure!(!output.stdout.contains("first,"), "{line} shows stream data: {output:?}");
            anyhow::Ok(output.stdout)
        };

        run("read", "apply /t/rules.toml --dry-run", 1, "read-only").await?;
        run("admin", "policy push builtin:rules --name rules", 0, "").await?;
        let before = [run("read", "export", 0, "").await?, run("read", "policy log", 0, "").await?];

        run("read", "apply /t/rules.toml --dry-run", 5, "rehearsal passed").await?;
        run("read", "policy deploy builtin:rules --dry-run", 0, "a rebalance would move").await?;
        run("read", "policy activate rules --dry-run", 0, "rehearsal passed").await?;
        run("read", "policy forecast rules", 0, "").await?;
        run("read", "rebalance --dry-run", 0, "").await?;
        for line in ["label 1 a=b", "slots 2 3", "drain 1", "remove 2"] {
            run("read", &format!("{line} --dry-run"), 0, "would leave").await?;
        }
        // Only node 1 has slots.
        run("read", "doctor --survive node", 1, "the loss of node 1 would leave").await?;

        for line in ["apply /t/rules.toml", "policy activate rules", "rebalance", "label 1 a=b"] {
            run("read", line, 1, "read-only").await?;
        }
        for (path, body) in [
            ("/admin/tail", r#"{"stream":"/a/s"}"#),
            ("/admin/rebalance", r#"{"dry_run":false}"#),
            ("/admin/rebalance/auto", r#"{"dry_run":true}"#),
            ("/admin/streams/admin/policies/a/rehearse/trim", "{}"),
        ] {
            cluster.call_admin(OWNER, READ_TOKEN, "POST", path, body).await?.expect(403)?;
        }

        let lookalike = "/admin/streams/admin/policies/a/rehearse";
        cluster.call_admin(OWNER, READ_TOKEN, "POST", lookalike, "{}").await?.expect(405)?;

        let after = [run("read", "export", 0, "").await?, run("read", "policy log", 0, "").await?];
        assert_eq!(after, before);
        Ok(())
    });
}
