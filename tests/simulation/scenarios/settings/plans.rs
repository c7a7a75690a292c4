//! What a file changes, and what the command prints.

use super::{DIFFERS, apply, apply_nothing, export, recorded};
use crate::harness::operator::{expect_on, start, start_with};
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_harness::prebuilt;
use serde_json::{Value, json};

const EXAMPLE: &str = include_str!("../../../../docs/examples/cluster.toml");

#[test]
fn a_file_is_planned_and_applied_once() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let plan = [
            r#"~ node 1: labels.zone none -> "a""#,
            r#"    + require = { region = "eu" }"#,
            r#"on-failure "fallback" -> "refuse""#,
            r#"~ erasure: deadline "1d" -> "7d""#,
            r#"+ quota of each segment of /tenants/: bytes = "1GiB", streams = 1000"#,
            "plan: 9 changes",
        ];
        let dry_run = apply_nothing(cluster, EXAMPLE, "--dry-run", DIFFERS, &plan).await?;
        ensure!(!dry_run.stdout.contains("warning"), "{}", dry_run.stdout);
        ensure!(!cluster.command(1, &["policy", "list"]).await?.contains("rules"));

        apply(cluster, EXAMPLE, "", 0, &plan).await?;
        let requests = recorded(cluster).await?;
        let windows = format!("\u{feff}{}", EXAMPLE.replace('\n', "\r\n"));
        let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
        for file in [EXAMPLE.as_bytes(), windows.as_bytes(), &utf16] {
            for flags in ["", "--prune --dry-run"] {
                apply_nothing(cluster, file, flags, 0, &["the cluster matches the file"]).await?;
            }
        }
        assert_eq!(recorded(cluster).await?, requests);

        let exported: Value = serde_json::from_str(&cluster.command(1, &["export", "--json"]).await?)?;
        assert_eq!(exported["nodes"]["2"], json!({ "slots": 1, "labels": { "region": "eu", "zone": "b" } }));
        assert_eq!(exported["quotas"]["/tenants/"], json!({ "each": { "bytes": 1 << 30, "streams": 1000 } }));
        Ok(())
    });
}

#[test]
fn only_prune_removes_and_only_within_a_section() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        for line in [
            "label 1 a=b c=d",
            "label 2 e=f",
            "quota set /a/ --streams 1 --bytes 5",
            "quota set /a/ --each --streams 2",
            "defaults set /a/ --ttl 1d",
        ] {
            expect_on(cluster, 1, line, 0, &[]).await?;
        }

        let file = "nodes.1.labels.a = 'b'\nquotas.'/a'.streams = 1";
        apply_nothing(cluster, file, "", 0, &["keeping 4 unlisted settings", "labels.c of node 1"]).await?;
        let texts = ["- quota of each segment of /a/", "left alone: policy, defaults /a/", "plan: 4 changes"];
        apply(cluster, file, "--prune", 0, &texts).await?;

        let exported = export(cluster).await?;
        for line in [
            r#"1 = { slots = 1, labels = { a = "b" } }"#,
            "2 = { slots = 1, labels = {} }",
            r#""/a/" = { ttl = "1d" }"#,
            r#""/a/" = { streams = 1 }"#,
        ] {
            ensure!(exported.contains(line), "{exported}");
        }

        apply(cluster, "quotas.'/a/'.streams = 'none'", "", 0, &["- quota /a/"]).await?;
        ensure!(export(cluster).await?.ends_with("[quotas]\n"));
        Ok(())
    });
}

#[test]
fn a_deleted_line_is_named_and_prune_resets_it() {
    const FULL: &str = "[nodes]
1 = { slots = 5, labels = { zone = 'b', rack = '1' } }
2 = { slots = 6, labels = { zone = 'c' } }
[rebalance]
auto = 'on'
budget = 7
cooldown = '1h'
[erasure]
deadline = '7d'";
    scenario(async |cluster| {
        start_with(cluster, 2, |config| {
            config.node.slots = 3;
            config.node.label = vec![vec![("zone".to_owned(), "a".to_owned())]];
        })
        .await?;
        let initial = export(cluster).await?;
        apply(cluster, FULL, "", 0, &[]).await?;

        let omitted = "left alone: node 1, node 2, policy, rebalance, erasure";
        apply_nothing(cluster, "[quotas]", "--prune", 0, &[omitted]).await?;

        let file = "[nodes]\n1 = {}\n[rebalance]\n[erasure]";
        let kept = "labels.rack of node 1, labels.zone of node 1, slots of node 1, node 2, auto of rebalance, \
            budget of rebalance, cooldown of rebalance, deadline of erasure";
        apply_nothing(cluster, file, "", 0, &[kept]).await?;
        apply_nothing(cluster, file, "--prune --dry-run", DIFFERS, &["slots 5 -> 3", "slots 6 -> 3"]).await?;
        apply(cluster, file, "--prune", 0, &[]).await?;
        assert_eq!(export(cluster).await?, initial);

        // A table of labels also overrides those of the flags.
        apply(cluster, "nodes.1.labels = {}", "--prune", 0, &[r#"labels.zone "a" -> none"#]).await?;
        apply_nothing(cluster, export(cluster).await?, "--prune --dry-run", 0, &[]).await?;
        Ok(())
    });
}

#[test]
fn none_lifts_a_limit_and_an_omitted_one_stays() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        apply(cluster, "defaults.'/a/' = { ttl = '1d', retain-age = '2h', retain-bytes = 9 }", "", 0, &[])
            .await?;
        apply(cluster, "defaults.'/a/' = { ttl = 'none', retain-bytes = 'none' }", "", 0, &[]).await?;
        ensure!(export(cluster).await?.contains(r#""/a/" = { retain-age = "2h" }"#));
        Ok(())
    });
}

#[test]
fn the_plan_names_the_inherited_settings_that_a_new_prefix_lifts() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let general = "quotas.'/t/'.each = { streams = 5, bytes = '1GiB' }\ndefaults.'/t/'.ttl = '1d'\n";
        let special = "quotas.'/t/acme/'.streams = 50\ndefaults.'/t/acme/a/'.retain-bytes = 9\n";
        let lifts = [
            r#"    lifts bytes = "1GiB" of the quota of each segment of /t/"#,
            r#"    lifts ttl = "1d" of the defaults /t/"#,
        ];
        apply_nothing(cluster, format!("{general}{special}"), "--dry-run", DIFFERS, &lifts).await?;

        apply(cluster, general, "", 0, &[]).await?;
        apply_nothing(cluster, special, "--dry-run --json", DIFFERS, &["\"lifts\""]).await?;
        let applied = apply(cluster, special, "", 0, &lifts).await?;
        assert_eq!(applied.stdout.matches("lifts").count(), 2);
        Ok(())
    });
}

#[test]
fn a_mistake_anywhere_changes_nothing() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for (rest, cause) in [
            ("defaults.'/a/'.ttl = '5'", "it has no unit"),
            ("nodes.7.slots = 1", "the cluster has no node 7"),
            ("policy.config = ''", "expected a `path`"),
            ("policy = { path = 'a', digest = 'b' }", "exclude each other"),
            ("policy = { name = 'a', config = '', config-file = 'b' }", "exclude each other"),
            ("policy.digest = 'abc'", "give its `path`"),
            ("policy.path = 'missing.wasm'", "/git/missing.wasm"),
            ("policy = { path = 'builtin:rules', config = 'plaice = 1' }", "plaice"),
            ("policy = { name = 'native', config = 'a' }", "takes no configuration"),
        ] {
            let file = format!("quotas.'/a/'.streams = 1\n{rest}");
            for flags in ["", "--dry-run"] {
                apply_nothing(cluster, &file, flags, 1, &["/git/cluster.toml, line 2: ", cause]).await?;
            }
        }
        apply_nothing(cluster, "", "--prune", 1, &["has no settings"]).await?;
        apply_nothing(cluster, "nodes.1.slots = 0", "", 1, &["no node would accept streams"]).await?;
        Ok(())
    });
}

#[test]
fn json_has_the_result_and_the_changes() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let file = "quotas.'/a/'.streams = 1";
        let change = json!({ "section": "quotas", "prefix": "/a/", "each": false, "from": null, "to": { "streams": 1 } });
        for (file, flags, code, result, changes) in [
            (file, "--json --dry-run", DIFFERS, "differs", json!([change])),
            (file, "--json", 0, "applied", json!([change])),
            (file, "--json --dry-run", 0, "matches", json!([])),
            ("[quota]", "--json --dry-run", 1, "failed", json!([])),
        ] {
            let report: Value = serde_json::from_str(&apply(cluster, file, flags, code, &[]).await?.stdout)?;
            ensure!(report["result"] == result && report["changes"] == changes, "{report}");
            ensure!(report["error"].is_string() == (code == 1), "{report}");
        }
        Ok(())
    });
}

#[test]
fn a_component_is_exported_by_digest_and_applied_by_path() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        // A custom section gives it another digest.
        let component = [&prebuilt("rules")?[..], &[0, 2, 1, b'v']].concat();
        let digest = headwater_node_policy::digest_of(&component);
        cluster.write_operator_file("/git/mine.wasm", component)?;
        cluster.write_operator_file("/git/mine.toml", "# one\r\n# two\r\n")?;

        let file = "[policy]\nname = 'mine'\npath = 'mine.wasm'\nconfig-file = 'mine.toml'\n\
            on-failure = 'fallback'\nrollback-after = 3";
        apply(cluster, file, "", 0, &["applied 1 change"]).await?;
        let exported = export(cluster).await?;
        let expected = format!(
            "name = \"mine\"\ndigest = \"{digest}\"\non-failure = \"fallback\"\nrollback-after = 3\n\
             config = '''\n# one\n# two\n'''\n"
        );
        ensure!(exported.contains(&expected), "{exported}");

        for file in [file, &exported, "policy.name = 'mine'"] {
            apply(cluster, file, "--dry-run", 0, &[]).await?;
        }
        let reset = r#"config, on-failure "fallback" -> "refuse", rollback-after 3 -> none"#;
        apply(cluster, "policy.name = 'mine'", "--prune", 0, &[reset]).await?;
        apply(cluster, "policy.name = 'mine'", "--prune --dry-run", 0, &[]).await?;
        Ok(())
    });
}
