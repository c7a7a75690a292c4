//! Trimmed data is reported as gone by every node, across transfers and crashes. Forks keep their data.

use crate::harness::{BINARY, Cluster, NODES, machine, next, retry, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, Response, eventually};
use headwater_node_metadata::Position;
use headwater_node_protocol::offset::{self, Lineage};
use serde_json::{Value, json};
use tokio::time::Instant;

const EARLIEST: &str = "headwater-earliest-offset";

/// Returns the offset after the appended record.
async fn append(client: &Client, stream: &str, body: &'static str) -> Result<String> {
    Ok(client.append(url(1, stream), body).await?.next_offset().context("no offset")?.to_owned())
}

async fn trim(cluster: &Cluster, stream: &str, request: Value) -> Result<Response> {
    let node = cluster.running().pop().context("no node is running")?;
    cluster.api(node).post(&format!("/admin/streams{stream}/trim"), &request).await
}

/// On every node, a read at `gone` returns 410 in every mode and a read at `earliest` returns `rest`.
async fn expect_start(cluster: &Cluster, stream: &str, gone: &str, earliest: &str, rest: &str) -> Result<()> {
    let client = cluster.client();
    for node in cluster.running() {
        let url = url(node, stream);
        for mode in ["", "&live=long-poll", "&live=sse"] {
            let read = client.get(format!("{url}?offset={gone}{mode}")).follow().await?.expect(410)?;
            ensure!(read.header(EARLIEST) == Some(earliest), "{}", read.describe());
        }
        let head = client.head(&url).follow().await?.expect(200)?;
        ensure!(head.header(EARLIEST) == Some(earliest), "{}", head.describe());
        for offset in ["-1", earliest] {
            let read = client.get(format!("{url}?offset={offset}")).follow().await?;
            ensure!(read.text() == rest, "{}", read.describe());
        }
    }
    Ok(())
}

#[test]
fn trim_applies_on_all_nodes_and_survives_crashes() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let (client, stream) = (cluster.client(), "/trimmed");
        let fork = |node, name: &str, offset: &str| {
            let request = client.put(url(node, name)).header("stream-forked-from", stream);
            request.header("stream-fork-offset", offset).follow()
        };
        client.create(url(2, stream)).await?;
        let first = append(&client, stream, "one,").await?;
        let second = append(&client, stream, "two,").await?;
        fork(3, "/fork", &second).await?.expect(201)?;
        let third = append(&client, stream, "three,").await?;
        append(&client, stream, "four").await?;

        trim(cluster, stream, json!({ "before": "7" })).await?.expect(400)?;
        let info = trim(cluster, stream, json!({ "before": second })).await?.expect(200)?.json()?;
        ensure!(info["earliest_offset"] == second, "{info}");
        cluster.assert_converged().await;
        expect_start(cluster, stream, &first, &second, "three,four").await?;
        let rejected = fork(1, "/late", &first).await?.expect(410)?;
        fork(1, "/late", rejected.header(EARLIEST).context("no earliest offset")?).await?.expect(201)?;

        // Neither an earlier trim point nor a new owner brings the data back.
        trim(cluster, stream, json!({ "before": first })).await?.expect(200)?;
        cluster.move_to_next_node(stream).await?;
        expect_start(cluster, stream, &first, &second, "three,four").await?;
        let owner = cluster.agreed_owner(stream).await?;
        cluster.kill(owner);
        retry(client.head(url(next(owner), stream))).await?;
        eventually("the failover", || expect_start(cluster, stream, &first, &second, "three,four")).await?;
        trim(cluster, stream, json!({ "before": third })).await?.expect(200)?;
        cluster.restart(owner).await?;
        cluster.assert_converged().await;
        expect_start(cluster, stream, &second, &third, "four").await?;
        cluster.expect_content("/fork", "one,two,").await?;

        for node in NODES {
            cluster.kill(node);
        }
        sleep_ms(100).await;
        for node in NODES {
            cluster.try_start(cluster.config(node)).await?;
        }
        for node in NODES {
            cluster.wait_until_placeable(node).await?;
        }
        eventually("the recovery", || expect_start(cluster, stream, &second, &third, "four")).await?;
        cluster.expect_content("/fork", "one,two,").await?;

        trim(cluster, stream, json!({ "keep": 0 })).await?.expect(200)?;
        cluster.assert_converged().await;
        ensure!(append(&client, stream, "five").await? > third);
        cluster.expect_content(stream, "five").await
    });
}

async fn trim_before(cluster: &Cluster, node: u64, stream: &str, offset: &str) -> Result<Response> {
    cluster.client().post(url(node, &format!("{stream}/__ds/trim?before={offset}"))).send().await
}

#[test]
fn an_application_trims_uncommitted_data_through_any_node() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let (client, stream) = (cluster.client(), "/room/log");
        let owner = cluster.open_stream(stream).await?;
        client.put(url(1, "/fork")).header("stream-forked-from", stream).create().await?;
        let mut gone = append(&client, stream, "second,").await?;
        for node in NODES {
            let start = append(&client, stream, "old,").await?;
            let tail = append(&client, stream, "new").await?;
            // Neither a repeated nor an earlier trim changes anything.
            for offset in [start.as_str(), start.as_str(), gone.as_str(), "-1"] {
                let trimmed = trim_before(cluster, node, stream, offset).await?.expect(204)?;
                ensure!(trimmed.header(EARLIEST) == Some(start.as_str()), "{}", trimmed.describe());
            }
            expect_start(cluster, stream, &gone, &start, "new").await?;
            gone = tail;
        }

        // A closed stream without an owner is trimmed to its end, and a restore keeps that.
        let last = client.post(url(owner, stream)).content_type(BINARY).header("stream-closed", "true");
        let end = last.body("last").send().await?.expect(204)?.next_offset().context("no offset")?.to_owned();
        cluster.kill(owner);
        retry(client.post(url(next(owner), &format!("{stream}/__ds/trim?before={end}"))))
            .await?
            .expect(204)?;
        cluster.erase(&machine(owner));
        cluster.rebuild().await?;
        cluster.expect_content(stream, "").await?;
        cluster.expect_content("/fork", "first,").await
    });
}

#[test]
fn a_mistaken_trim_deletes_nothing() {
    scenario(async |cluster| {
        cluster.start_three(30).await?;
        let (client, stream) = (cluster.client(), "/s");
        cluster.open_stream(stream).await?;
        let deleted = append(&client, stream, "second").await?;
        client.delete(url(1, stream)).follow().await?.expect(204)?;
        cluster.open_stream(stream).await?;
        cluster.open_stream("/other").await?;
        let (own, foreign) =
            (append(&client, stream, "second").await?, append(&client, "/other", "x").await?);
        let view = cluster.parts(1).metadata.view();
        let lineage = Lineage::of(&view, view.stream_by_name(stream).context("no stream")?);
        let beyond = offset::encode(&lineage, Position(13));
        for node in NODES {
            for offset in [foreign.as_str(), deleted.as_str(), beyond.as_str(), "now", "6", ""] {
                trim_before(cluster, node, stream, offset).await?.expect(400).context(offset.to_owned())?;
            }
            for (method, target, status) in [
                ("POST", "/s/__ds/trim".to_owned(), 400),
                ("POST", format!("/s/__ds/trim?offset={own}"), 400),
                ("POST", format!("/s/__ds/trim?before={own}&dry_run=true"), 400),
                ("POST", format!("/__ds/trim?before={own}"), 400),
                ("POST", format!("/s/./__ds/trim?before={own}"), 400),
                ("POST", format!("/s//__ds/trim?before={own}"), 404),
                ("POST", format!("/missing/__ds/trim?before={own}"), 404),
                ("DELETE", format!("/s/__ds/trim?before={own}"), 405),
                ("GET", format!("/s/__ds/trim?before={own}"), 405),
            ] {
                client.request(method, url(node, &target)).send().await?.expect(status).context(target)?;
            }
        }
        cluster.expect_content(stream, "first,second").await
    });
}

#[test]
fn retention_limits_are_enforced_in_the_background() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        let streams @ [by_size, by_age, by_admin, manual] = ["/by-size", "/by-age", "/by-admin", "/manual"];
        let create = |stream| client.put(url(1, stream)).content_type(BINARY);
        for (limit, status) in [("4", 201), ("4", 200), ("5", 409), ("many", 400)] {
            create(by_size).header("headwater-retain-bytes", limit).follow().await?.expect(status)?;
        }
        create(by_age).header("headwater-retain-age", "1").follow().await?.expect(201)?;
        client.create(url(2, by_admin)).await?;
        client.create(url(2, manual)).await?;
        let mut offsets = Vec::new();
        for record in ["0...", "1...", "2..."] {
            for stream in streams {
                offsets.push(append(&client, stream, record).await?);
                // A transfer commits the record, so that it can be trimmed on its own.
                cluster.move_to_next_node(stream).await?;
            }
        }
        let limits = json!({ "age": "1s", "bytes": null });
        cluster.api(2).post(&format!("/admin/streams{by_admin}/retention"), &limits).await?.expect(200)?;
        eventually("the limits to be enforced", || async {
            sleep_ms(500).await;
            cluster.expect_content(by_size, "2...").await?;
            cluster.expect_content(by_age, "").await?;
            cluster.expect_content(by_admin, "").await
        })
        .await?;

        sleep_ms(1_000).await;
        for (age, rest) in [("1h", "0...1...2..."), ("1s", "")] {
            trim(cluster, manual, json!({ "older_than": age })).await?.expect(200)?;
            cluster.assert_converged().await;
            cluster.expect_content(manual, rest).await?;
        }
        client.get(url(1, &format!("{by_size}?offset={}", offsets[0]))).follow().await?.expect(410)?;
        for stream in [by_age, by_admin] {
            let info = cluster.api(3).stream(stream).await?;
            ensure!(info["retention"] == limits, "{info}");
        }
        ensure!(cluster.metric_sum(&NODES, "headwater_stream_trims_total").await? >= 2.0);
        Ok(())
    });
}

#[test]
fn lines_expire_close_to_their_age_limit() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        cluster.wait_until_placeable(1).await?;
        let (client, stream) = (cluster.client(), "/lines");
        let create = client.put(url(1, stream)).content_type(BINARY);
        create.header("headwater-retain-age", "240").follow().await?.expect(201)?;
        let mut appended = Vec::new();
        for _ in 0..160 {
            appended.push(Instant::now());
            append(&client, stream, "line\n").await?;
            sleep_ms(2_000).await;
            let kept = cluster.try_read(1, stream).await?.lines().count();
            let younger_than = |age| appended.iter().filter(|at| at.elapsed().as_secs() < age).count();
            let allowed = younger_than(240)..=younger_than(264);
            ensure!(allowed.contains(&kept), "{kept} lines are kept, expected {allowed:?}");
        }

        let limits = json!({ "age": "1500ms", "bytes": null });
        cluster.api(1).post(&format!("/admin/streams{stream}/retention"), &limits).await?.expect(200)?;
        let info = cluster.api(1).stream(stream).await?;
        ensure!(info["retention"]["age"] == "2s", "a fraction was not rounded up: {info}");
        Ok(())
    });
}

#[test]
fn a_trim_of_everything_includes_uncommitted_appends() {
    scenario(async |cluster| {
        crate::harness::operator::start(cluster, 3).await?;
        let client = cluster.client();
        let owner = crate::harness::operator::placed_stream(cluster, 1, "/s").await?;
        for (node, flag, value) in [
            (owner, "--before", "now"),
            (next(owner), "--before", "now"),
            (1, "--keep", "0"),
            (2, "--older-than", "0s"),
        ] {
            append(&client, "/s", "secret").await?;
            cluster.command(node, &["trim", "/s", flag, value]).await?;
            cluster.assert_converged().await;
            cluster.expect_content("/s", "").await.with_context(|| format!("{flag} on node {node}"))?;
        }
        Ok(())
    });
}

#[test]
fn a_trim_of_everything_fails_while_the_owner_cannot_report_its_tail() {
    scenario(async |cluster| {
        crate::harness::operator::start(cluster, 3).await?;
        let client = cluster.client();
        client.create(url(1, "/s")).await?;
        append(&client, "/s", "secret").await?;
        let owner = cluster.owner(1, "/s").context("no owner")?;
        cluster.kill(owner);

        let refused = trim(cluster, "/s", json!({ "before": "now" })).await?;
        ensure!(refused.status == 503, "{}", refused.describe());

        eventually("the trim after the failover", || async {
            trim(cluster, "/s", json!({ "before": "now" })).await?.expect(200)
        })
        .await?;
        cluster.assert_converged().await;
        let survivor = cluster.running()[0];
        let read = client.get(url(survivor, "/s?offset=-1")).follow().await?;
        ensure!(read.status.is_success() && read.text().is_empty(), "{}", read.describe());
        Ok(())
    });
}
