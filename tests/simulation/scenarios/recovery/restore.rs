//! What a restore brings back, and when it refuses to run. `workloads/disaster.rs` restores under load.

use crate::harness::{
    BINARY, Cluster, CrashPoint, NODES, WEBHOOK_ADDRESS, machine, retry, sleep_ms, until, url,
};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_harness::{eventually, prebuilt};
use headwater_node_admin_api::Exit;
use object_store::ObjectStoreExt;
use serde_json::json;
use std::time::Duration;

impl Cluster {
    /// Erases all nodes, restores node 1 and starts it.
    pub async fn rebuild(&mut self) -> Result<()> {
        self.destroy();
        self.restore(1).await?;
        self.restart(1).await
    }

    /// Subscribes the simulated worker to `/jobs/*`.
    pub async fn subscribe_worker(&self) -> Result<()> {
        let webhook = json!({ "url": format!("http://{WEBHOOK_ADDRESS}/hook") });
        let body = json!({ "type": "webhook", "pattern": "jobs/*", "webhook": webhook });
        self.client().put(url(1, "/__ds/subscriptions/worker")).body(body.to_string()).create().await?;
        Ok(())
    }

    /// Expects a restore of node 9 to fail without changing anything, and returns its error.
    pub(super) async fn failed_restore(&mut self) -> Result<String> {
        let before = self.stored("").await;
        let error = self.restore(9).await.err().context("the restore succeeded")?;
        ensure!(self.stored("").await == before, "the store was changed before: {error:#}");
        ensure!(self.world.disk("n9").files().is_empty(), "the directory was changed before: {error:#}");
        Ok(format!("{error:#}"))
    }
}

#[test]
fn streams_return_with_their_offsets_producers_and_forks() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        let client = cluster.client();
        let produce = |seq: &str, body: &'static str| {
            let request = client.post(url(1, "/orders")).content_type(BINARY).body(body);
            retry(
                request.header("producer-id", "p").header("producer-epoch", "3").header("producer-seq", seq),
            )
        };
        cluster.open_stream("/orders").await?;
        let committed = produce("0", "committed,").await?.expect(200)?;
        let offset = committed.next_offset().context("no offset")?;
        let fork = client.put(url(2, "/fork")).header("stream-forked-from", "/orders");
        fork.header("stream-fork-offset", offset).create().await?;
        client.append(url(2, "/fork"), "forked").await?;
        cluster.move_to_next_node("/orders").await?;
        let logged = produce("1", "logged,").await?.expect(200)?;
        let closed = client.put(url(3, "/closed")).content_type("application/json");
        closed.header("stream-closed", "true").body("[1]").create().await?;
        client.put(url(3, "/empty")).header("stream-ttl", "3600").create().await?;
        for stream in ["/trimmed", "/deleted", "/reused"] {
            cluster.open_stream(stream).await?;
        }
        // Only committed data is trimmed.
        cluster.move_to_next_node("/trimmed").await?;
        cluster.api(2).post("/admin/streams/trimmed/trim", &json!({ "keep": 0 })).await?.expect(200)?;
        for stream in ["/deleted", "/reused"] {
            client.delete(url(2, stream)).follow().await?.expect(204)?;
        }
        client.put(url(3, "/reused")).body("second").create().await?;

        cluster.rebuild().await?;

        let streams = cluster.api(1).streams("/").await?;
        let names: Vec<_> = streams.iter().map(|stream| &stream["name"]).collect();
        ensure!(names == ["/closed", "/empty", "/fork", "/orders", "/reused", "/trimmed"], "{names:?}");
        let rest = retry(client.get(url(1, &format!("/orders?offset={offset}")))).await?.expect(200)?;
        ensure!(
            rest.text() == "logged," && rest.next_offset() == logged.next_offset(),
            "{}",
            rest.describe()
        );
        produce("1", "logged,").await?.expect(204)?;
        produce("3", "gap,").await?.expect(409)?;
        ensure!(produce("2", "new").await?.expect(200)?.next_offset() > logged.next_offset());
        for (stream, content) in [
            ("/orders", "first,committed,logged,new"),
            ("/fork", "first,committed,forked"),
            ("/closed", "[1]"),
            ("/empty", ""),
            ("/reused", "second"),
            ("/trimmed", ""),
        ] {
            cluster.expect_content(stream, content).await?;
        }
        for (stream, header, value) in
            [("/closed", "stream-closed", "true"), ("/empty", "stream-ttl", "3600")]
        {
            let head = retry(client.head(url(1, stream))).await?;
            ensure!(head.header(header) == Some(value), "{}", head.describe());
        }
        Ok(())
    });
}

#[test]
fn labels_and_the_active_policy_return() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        let api = cluster.api(2);
        let pushed = api.put_policy("highest-id", prebuilt("highest-id")?).await?.expect(201)?.json()?;
        api.activate(pushed["digest"].as_str().context("no digest")?).await?;
        // The restore has to replay this placement.
        ensure!(cluster.open_stream("/before").await? == 3);
        for node in NODES {
            api.set_node(node, &json!({ "slots": 7, "labels": { "rack": node.to_string() } })).await?;
        }

        cluster.rebuild().await?;
        ensure!(cluster.parts(1).metadata.status().voters.len() == 1);
        cluster.restart(2).await?;
        cluster.restart(3).await?;

        for node in NODES {
            let info = cluster.api(node).node(node).await?;
            ensure!(info["slots"] == 7 && info["labels"] == json!({ "rack": node.to_string() }), "{info}");
            ensure!(cluster.api(node).cluster().await?["policy"]["digest"] == pushed["digest"]);
        }
        for stream in ["/a", "/b", "/c"] {
            ensure!(cluster.open_stream(stream).await? == 3, "the policy did not place {stream}");
        }
        cluster.expect_content("/before", "first,").await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn a_subscription_returns_with_its_cursor_generation_and_keys() {
    scenario(async |cluster| {
        cluster.start_three_with(2, |config| config.client.allow_loopback_webhooks = true).await?;
        let (client, calls) = (cluster.client(), cluster.receive_webhooks().await);
        let get = async |path| retry(client.get(url(1, path))).await?.expect(200)?.json();
        cluster.subscribe_worker().await?;
        cluster.open_stream("/jobs/1").await?;
        until(|| !calls.borrow().is_empty()).await;
        let first = calls.borrow()[0].clone();
        let cursor = &first["streams"][0]["tail_offset"];
        eventually("the acknowledgement", || async {
            let subscription = get("/__ds/subscriptions/worker").await?;
            ensure!(subscription["streams"][0]["acked_offset"] == *cursor, "{subscription}");
            Ok(())
        })
        .await?;
        let keys = get("/__ds/jwks.json").await?;

        cluster.rebuild().await?;

        ensure!(get("/__ds/jwks.json").await? == keys);
        client.append(url(1, "/jobs/1"), "second").await?;
        until(|| calls.borrow().len() > 1).await;
        let second = calls.borrow()[1].clone();
        ensure!(second["generation"].as_u64() > first["generation"].as_u64(), "{first}, then {second}");
        ensure!(second["streams"][0]["acked_offset"] == *cursor, "{first}, then {second}");
        Ok(())
    });
}

#[test]
fn restore_refuses_while_a_quorum_responds() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        cluster.open_stream("/a").await?;
        // Node 1 leads, so the second attempt comes during an election.
        for node in [1, 2] {
            let error = cluster.restore(9).await.err().context("the restore succeeded")?;
            ensure!(format!("{error:#}").contains("quorum"), "{error:#}");
            ensure!(cluster.world.disk("n9").files().is_empty());
            cluster.create(3, &format!("/refused/{node}")).await;
            cluster.kill(node);
        }
        cluster.restore(9).await?;
        ensure!(
            tokio::time::timeout(Duration::from_secs(10), cluster.wait_for_exit(3)).await?? == Exit::Fenced
        );
        cluster.restart(9).await?;
        cluster.expect_content("/refused/2", "").await?;
        cluster.expect_content("/a", "first,").await
    });
}

#[test]
fn an_old_directory_is_refused() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        cluster.open_stream("/a").await?;
        NODES.into_iter().for_each(|node| cluster.kill(node));
        let error = cluster.restore(1).await.err().context("the restore overwrote a directory")?;
        ensure!(format!("{error:#}").contains("/data"), "{error:#}");
        cluster.try_start(cluster.config(1)).await?;
        cluster.restart(2).await?;
        cluster.create(2, "/the-directory-still-votes").await;
        cluster.kill(1);
        cluster.kill(2);

        cluster.restore(9).await?;
        let before = cluster.stored("").await;
        for node in NODES {
            let error = cluster.try_start(cluster.config(node)).await.err().context("an old node started")?;
            ensure!(error.to_string().contains("restore"), "{error}");
            cluster.erase(&machine(node));
        }
        ensure!(cluster.stored("").await == before, "an old node changed the store");
        cluster.restart(9).await?;
        cluster.restart(1).await?;
        cluster.expect_content("/a", "first,").await
    });
}

#[test]
fn a_damaged_or_missing_object_is_named_and_nothing_changes() {
    scenario(async |cluster| {
        cluster.restart(1).await?;
        for stream in ["/a", "/b", "/c"] {
            cluster.open_stream(stream).await?;
        }
        cluster.destroy();
        let archive = cluster.stored("meta/").await;
        let newest = |kind, skip| {
            archive
                .iter()
                .rev()
                .filter(|(key, _)| key.contains::<&str>(kind))
                .nth(skip)
                .context("too few objects")
        };
        let (snapshot, inner, last) = (newest("/snapshots/", 0)?, newest("/log/", 1)?, newest("/log/", 0)?);
        for (key, intact) in [snapshot, inner, last] {
            let mut flipped = intact.to_vec();
            flipped[intact.len() / 2] ^= 1;
            let misplaced = newest("/log/", 2)?.1.clone();
            let path = key.as_str().into();
            for damaged in [flipped.into(), intact.slice(..intact.len() - 1), Bytes::new(), misplaced] {
                cluster.objects.put(&path, damaged.into()).await?;
                let error = cluster.failed_restore().await.with_context(|| format!("damaged {key}"))?;
                ensure!(error.contains(key), "{key} is not named in: {error}");
            }
            // No other object shows that the last segment ever existed.
            if key != last.0 {
                cluster.objects.delete(&path).await?;
                let error = cluster.failed_restore().await.with_context(|| format!("missing {key}"))?;
                ensure!(error.contains(key), "{key} is not named in: {error}");
            }
            cluster.objects.put(&path, intact.clone().into()).await?;
        }
        cluster.rebuild().await?;
        cluster.expect_content("/c", "first,").await
    });
}

#[test]
fn an_archive_that_ends_before_a_deletion_is_refused() {
    scenario(async |cluster| {
        cluster.restart(1).await?;
        cluster.open_stream("/a").await?;
        let old = cluster.stored("meta/").await;
        // The record is committed and trimmed from the WAL.
        sleep_ms(40_000).await;
        cluster.destroy();
        let mut lost = cluster.stored("meta/").await;
        lost.retain(|key, _| !old.contains_key(key));
        for key in lost.keys() {
            cluster.objects.delete(&key.as_str().into()).await?;
        }
        let (error, first) = (cluster.failed_restore().await?, lost.keys().next().context("no commit")?);
        ensure!(error.contains(first), "{first} is not named in: {error}");
        Ok(())
    });
}

#[test]
fn a_dry_run_changes_nothing() {
    scenario(async |cluster| {
        let error = cluster.failed_restore().await?;
        ensure!(error.contains("neither a cluster nor a backup"), "{error}");
        cluster.restart(1).await?;
        cluster.open_stream("/a").await?;
        cluster.kill(1);
        let before = cluster.stored("").await;
        cluster.plan_restore("n9", 9).await?;
        ensure!(cluster.stored("").await == before && cluster.world.disk("n9").files().is_empty());
        cluster.restart(1).await?;
        cluster.expect_content("/a", "first,").await
    });
}

/// Each restore crashes one step later than the one before, until one completes.
#[test]
fn a_restore_can_be_rerun_after_a_crash_at_every_step() {
    scenario(async |cluster| {
        cluster.max_store_latency_ms = 10;
        cluster.restart(1).await?;
        cluster.open_stream("/a").await?;
        let mut expected = "first,".to_owned();
        for point in [CrashPoint::Sync, CrashPoint::StoreRequest] {
            for step in 0.. {
                cluster.destroy();
                let plan = cluster.plan_restore("n1", 1).await?;
                let interrupted = cluster.crash_restore(plan, point(step)).await;
                if interrupted {
                    cluster.restore(1).await.with_context(|| format!("rerun after {:?}", point(step)))?;
                }
                cluster.restart(1).await?;
                cluster.client().append(url(1, "/a"), "x").await?;
                expected.push('x');
                cluster.expect_content("/a", &expected).await?;
                if !interrupted {
                    ensure!(step > 2, "the restore ended before {:?}", point(step));
                    break;
                }
            }
        }
        Ok(())
    });
}
