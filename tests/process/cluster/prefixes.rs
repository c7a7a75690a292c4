//! `headwater defaults` and `headwater delete --prefix`.

use anyhow::{Context, Result, ensure};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_harness::node::ON_TERMINAL;
use headwater_harness::{Node, Receiver, run};
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_headwater");

/// Runs `headwater delete`, checks its exit code and returns what it printed. Any `input` is typed on a terminal.
async fn delete(node: &Node, arguments: &[&str], input: &str, code: i32) -> Result<String> {
    let mut command = Command::new(BINARY);
    if !input.is_empty() {
        command = Command::new("python3");
        command.args(["-c", ON_TERMINAL, input, BINARY]);
    }
    command.args(["delete", "--url", &node.base()]).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "{arguments:?}: {}: {printed}", output.status);
    Ok(printed)
}

async fn names(node: &Node) -> Result<Vec<String>> {
    let streams = node.admin().streams("/").await?;
    Ok(streams.iter().filter_map(|stream| stream["name"].as_str().map(str::to_owned)).collect())
}

#[test]
fn deleting_by_prefix_counts_asks_and_spares_other_streams() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().each(|settings| {
            settings.args.extend((settings.id == 1).then(|| "--allow-listing".to_owned()));
        });
        let cluster = cluster.start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        // More than one page of a listing.
        let creates = stream::iter(0..1001).map(|number| client.create(node.url(&format!("/a/{number}"))));
        creates.buffer_unordered(32).try_collect::<Vec<_>>().await?;
        for name in ["/a", "/ab", "/ab/1"] {
            client.create(node.url(name)).await?;
        }
        for name in ["/a/0", "/a/1"] {
            client.append(node.url(name), "data").await?;
        }
        client.put(node.url("/fork")).header("stream-forked-from", "/a/0").create().await?;

        for (arguments, input, code, expected) in [
            (&["--prefix", "/a/"][..], "", 1, "--yes"),
            (&["--prefix", "/a/"][..], "n\n", 1, "1001 streams below /a/"),
            (&["--prefix", "/a/"][..], "\n", 1, "cancelled"),
            (&["--prefix", "/a", "--yes"][..], "", 2, "must end with `/`"),
            (&["--prefix", "/", "--yes"][..], "", 2, "every stream"),
            (&["/a", "--prefix", "/a/"][..], "", 2, "cannot be used with"),
        ] {
            let printed = delete(node, arguments, input, code).await?;
            ensure!(printed.contains(expected), "{arguments:?}: {printed}");
        }
        let arguments = ["--prefix", "/a/", "--yes"];
        ensure!(delete(cluster.node(2), &arguments, "", 1).await?.contains("--allow-listing"));

        let printed = delete(node, &arguments[..2], "y\n", 0).await?;
        for expected in ["deleted 1001 streams", "`headwater purge --wait`", "add --admin URL"] {
            ensure!(printed.contains(expected), "{printed}");
        }

        for (root, name) in [("/a", "inside"), ("/ab", "outside")] {
            node.command(&["token", "create", "--prefix", root, "--allow", "read", "--name", name]).await?;
            node.command(&["defaults", "set", &format!("{root}/d/"), "--ttl", "1d"]).await?;
            node.command(&["quota", "set", root, "--each", "--streams", "5"]).await?;
            node.command(&["label", root, "plan=pro"]).await?;
            node.command(&["label", &format!("{root}/l/"), "kind=log"]).await?;
            let spec = json!({ "type": "pull-wake", "pattern": "none/*", "wake_stream": "wake" });
            let subscription = client.put(node.url(&format!("{root}/__ds/subscriptions/{name}")));
            subscription.body(spec.to_string()).send().await?.expect(201)?;
        }
        let admin = node.admin();
        let printed = delete(node, &[&arguments[..], &["--admin", admin.base()]].concat(), "", 0).await?;
        for expected in
            ["no streams", "(inside) for /a", "/a/__ds/subscriptions/inside", "/a/d/", "/a/ --each"]
        {
            ensure!(printed.contains(expected) && !printed.contains("/ab"), "{printed}");
        }
        ensure!(printed.contains("`headwater delete STREAM`:\n    /a\n"), "{printed}");
        ensure!(printed.contains("--remove KEY`:\n    /a/ plan=pro\n    /a/l/ kind=log\n"), "{printed}");
        for (path, status) in [("/a/__ds/subscriptions/inside", 404), ("/ab/__ds/subscriptions/outside", 200)]
        {
            client.get(node.url(path)).send().await?.expect(status)?;
        }
        assert_eq!(names(node).await?, ["/a", "/ab", "/ab/1", "/fork"]);
        assert_eq!(client.read_all(&node.url("/fork")).await?, "data");
        Ok(())
    });
}

#[test]
fn a_delete_by_prefix_that_meets_a_hold_deletes_nothing() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).each(|settings| {
            settings.args.push("--allow-listing".to_owned());
        });
        let cluster = cluster.start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        let streams = ["/t/a/1", "/t/held/below/1"];
        for name in streams {
            client.create(node.url(name)).await?;
        }
        let subscription = node.url("/t/held/__ds/subscriptions/s");
        let spec = json!({ "type": "pull-wake", "pattern": "none/*", "wake_stream": "wake" });
        client.put(&subscription).body(spec.to_string()).send().await?.expect(201)?;

        node.command(&["hold", "/t/held/"]).await?;
        for prefix in ["/t/", "/t/held/", "/t/held/below/"] {
            let printed = delete(node, &["--prefix", prefix, "--yes"], "", 1).await?;
            ensure!(printed.contains("/t/held/ is on hold, so nothing was deleted"), "{printed}");
        }
        assert_eq!(names(node).await?, streams);
        client.get(&subscription).send().await?.expect(200)?;

        node.command(&["hold", "/t/held/", "--release"]).await?;
        delete(node, &["--prefix", "/t/", "--yes"], "", 0).await?;
        ensure!(names(node).await?.is_empty());
        Ok(())
    });
}

#[test]
fn a_delete_by_prefix_that_stops_can_be_resumed() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).arg("--auth", "required").start().await?;
        let node = cluster.node(1);
        let token = async |allow: Value| {
            let request = json!({ "prefixes": ["/a"], "allow": allow });
            let created = node.admin().post("/admin/tokens", &request).await?.expect(200)?.json()?;
            let (file, text) = (cluster.dir().join("token"), created["token"].as_str().context("no token")?);
            std::fs::write(&file, text)?;
            anyhow::Ok((file.display().to_string(), format!("Bearer {text}")))
        };
        let (file, bearer) = token(json!(["create", "list", "append", "subscribe"])).await?;
        for name in ["/a/1", "/a/2"] {
            cluster.client().put(node.url(name)).header("authorization", &bearer).create().await?;
        }
        let arguments = ["--prefix", "/a/", "--yes", "--token-file", &file];
        let printed = delete(node, &arguments, "", 1).await?;
        ensure!(
            printed.contains("repeat the command") && printed.contains("`delete` permission"),
            "{printed}"
        );

        let subscription = node.url("/a/__ds/subscriptions/s");
        let spec = json!({ "type": "pull-wake", "pattern": "*", "wake_stream": "wake" });
        let subscribe = cluster.client().put(&subscription).header("authorization", &bearer);
        subscribe.body(spec.to_string()).send().await?.expect(201)?;
        token(json!(["list", "delete"])).await?;
        let printed = delete(node, &arguments, "", 1).await?;
        ensure!(printed.contains("`subscribe` permission") && names(node).await?.len() == 2, "{printed}");

        cluster.client().delete(&subscription).header("authorization", &bearer).send().await?.expect(204)?;
        ensure!(delete(node, &arguments, "", 0).await?.contains("deleted 2 streams"));
        ensure!(names(node).await?.is_empty());
        Ok(())
    });
}

#[test]
fn the_webhooks_of_a_removed_tenant_do_not_follow_the_next() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).env("HEADWATER_ALLOW_LISTING", "true");
        let cluster = cluster.env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "true").start().await?;
        let node = cluster.node(1);
        let client = cluster.client();
        let receiver = Receiver::start(json!({ "done": true })).await?;
        let subscribe = async |path: &str, pattern: &str| {
            let spec = json!({ "type": "webhook", "pattern": pattern, "webhook": { "url": receiver.url() } });
            client.put(node.url(path)).body(spec.to_string()).send().await?.expect(201)
        };

        subscribe("/t/a/__ds/subscriptions/an%20id%2F%25%3F", "**").await?;
        subscribe("/__ds/subscriptions/by-pattern", "t/a/**").await?;
        subscribe("/t/__ds/subscriptions/operator", "**").await?;
        // More than one page of a listing.
        for number in 0..100 {
            subscribe(&format!("/t/a/{number}/__ds/subscriptions/s"), "*").await?;
        }
        let printed = delete(node, &["--prefix", "/t/a/", "--yes"], "", 0).await?;
        ensure!(printed.contains("deleted 102 subscriptions"), "{printed}");

        let left = client.get(node.url("/__ds/subscriptions")).send().await?.expect(200)?.json()?;
        assert_eq!(left, json!({ "subscriptions": ["/t/__ds/subscriptions/operator"], "next": null }));

        client.create(node.url("/t/a/1/next")).await?;
        client.append(node.url("/t/a/1/next"), "data").await?;
        let call = receiver.wait_for("a wake", |_| true).await?;
        assert_eq!(call.body["subscription_id"], "operator");
        Ok(())
    });
}

#[test]
fn a_token_that_cannot_read_removes_a_tenant() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).arg("--auth", "required");
        let cluster = cluster.admin_token("operator").start().await?;
        let node = cluster.node(1);
        let command = ["token", "create", "--prefix", "/tenants/acme", "--allow", "list,delete,subscribe"];
        let admin_file = cluster.dir().join("operator").display().to_string();
        std::fs::write(&admin_file, "operator")?;
        let as_operator =
            async |args: &[&str]| node.command(&[args, &["--token-file", &admin_file]].concat()).await;
        let token = as_operator(&command).await?;
        let file = cluster.dir().join("token").display().to_string();
        std::fs::write(&file, &token)?;

        let create = ["token", "create", "--prefix", "/tenants/", "--allow", "create,read,append,subscribe"];
        let owner = cluster.client().clone().with_token(as_operator(&create).await?.trim())?;
        for name in ["/tenants/acme", "/tenants/acme/a"] {
            owner.create(node.url(name)).await?;
        }
        let subscription = node.url("/tenants/acme/__ds/subscriptions/s");
        let spec = json!({ "type": "pull-wake", "pattern": "none/*", "wake_stream": "wake" });
        owner.put(&subscription).body(spec.to_string()).send().await?.expect(201)?;

        let admin = node.admin();
        let arguments =
            ["--prefix", "/tenants/acme/", "--yes", "--token-file", &file, "--admin", admin.base()];
        let printed = delete(node, &arguments, "", 0).await?;
        ensure!(
            printed.contains("deleted 1 subscription") && printed.contains("could not look for"),
            "{printed}"
        );
        delete(node, &["/tenants/acme", "--token-file", &file], "", 0).await?;
        owner.get(&subscription).send().await?.expect(404)?;
        ensure!(names(node).await?.is_empty());
        Ok(())
    });
}

#[test]
fn defaults_are_set_listed_and_removed() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        node.command(&["defaults", "set", "/a/", "--ttl", "7d", "--retain-bytes", "1GiB"]).await?;
        node.command(&["defaults", "set", "/a/kept/", "--forever", "--open-on-create"]).await?;
        for mistake in [&["set", "/a/"][..], &["set", "/a/", "--ttl", "0s"][..], &["remove", "/a"][..]] {
            let output = node.try_command(&[&["defaults"][..], mistake].concat()).await?;
            ensure!(!output.status.success(), "{mistake:?} succeeded");
        }
        node.kill().await?;
        node.start().await?;
        let listed = node.command(&["defaults", "list"]).await?;
        ensure!(["7days", "1.0 GiB", "/a/kept/"].iter().all(|it| listed.contains(it)), "{listed}");
        assert_eq!(cluster.client().create(node.url("/a/s")).await?.header("stream-ttl"), Some("604800"));

        node.command(&["defaults", "remove", "/a/"]).await?;
        let listed: Value = serde_json::from_str(&node.command(&["defaults", "list", "--json"]).await?)?;
        let kept = json!({
            "prefix": "/a/kept/", "ttl": null, "retain_age": null, "retain_bytes": null, "open_on_create": true,
            "close_after": null,
        });
        assert_eq!(listed, json!({ "defaults": [kept] }));
        Ok(())
    });
}
