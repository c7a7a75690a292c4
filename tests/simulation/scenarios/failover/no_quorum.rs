//! Without a quorum, open streams stay available and requests that need the metadata log get a 503.

use crate::harness::{BINARY, next, retry, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::eventually;
use headwater_harness::http::Request;
use headwater_harness::openapi::{Description, Seen};
use serde_json::json;
use std::time::Duration;

/// Expects a 503 problem document with `Retry-After` and one of these reasons.
async fn expect_unavailable(request: Request<'_>, reasons: &[&str]) -> Result<()> {
    let response = request.send().await?.expect(503)?;
    let seconds: u64 = response.header("retry-after").context("no Retry-After")?.parse()?;
    ensure!((1..=60).contains(&seconds), "Retry-After: {seconds}");
    ensure!(response.header("content-type") == Some("application/problem+json"), "{}", response.describe());
    let problem = response.json()?;
    ensure!(problem["status"] == 503 && problem["code"] == "unavailable", "{problem}");
    let detail = problem["detail"].as_str().context("no detail")?;
    ensure!(reasons.iter().any(|reason| detail.contains(reason)), "unexpected reason: {detail}");
    Ok(())
}

#[test]
fn open_streams_stay_available_and_other_requests_get_a_reason() {
    scenario(async |cluster| {
        cluster.start_three(10).await?;
        let (client, api, streams) = (cluster.client(), cluster.api(1), ["/a", "/b"]);
        for stream in streams {
            cluster.open_stream_on(1, stream).await?;
        }
        client.create(url(2, "/unplaced")).await?;
        cluster.assert_converged().await;
        cluster.kill(2);
        cluster.kill(3);

        let records: Vec<_> = (0..50).map(|number| format!("{number},")).collect();
        let expected = format!("first,{}", records.concat());
        for stream in streams {
            for record in &records {
                client
                    .post(url(1, stream))
                    .content_type(BINARY)
                    .body(record.clone())
                    .send()
                    .await?
                    .expect(204)?;
            }
            cluster.expect_content(stream, &expected).await?;
        }

        let not_proposed = ["no quorum", "metadata write timed out"];
        let create = client.put(url(1, "/new")).content_type("text/plain");
        expect_unavailable(create.clone(), &not_proposed).await.context("create")?;
        let append = client.post(url(1, "/unplaced")).content_type(BINARY).body("x");
        expect_unavailable(append, &not_proposed).await.context("append that needs a placement")?;
        let read = client.get(url(1, "/new?offset=-1"));
        expect_unavailable(read, &["cannot determine whether the stream exists"])
            .await
            .context("read of an unknown name")?;
        ensure!(api.cluster().await?["quorum"] == false);
        ensure!(api.metric("headwater_raft_quorum").await? == 0.0);
        api.ready().await?;

        cluster.restart(2).await?;
        cluster.restart(3).await?;
        // The earlier create has an unknown outcome and may have been applied by now.
        let response = retry(create).await?;
        ensure!(matches!(response.status.as_u16(), 200 | 201), "{}", response.describe());
        eventually("the quorum to be reported", || async {
            ensure!(api.cluster().await?["quorum"] == true);
            Ok(())
        })
        .await?;
        for stream in streams {
            cluster.expect_content(stream, &expected).await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn unreachable_voters_are_named_within_ten_seconds() {
    for (leads, partitioned) in [(true, true), (true, false), (false, true), (false, false)] {
        scenario(async move |cluster| {
            cluster.start_three(10).await?;
            let leader = cluster.wait_for_leader().await;
            let node = if leads { leader } else { next(leader) };
            let down: Vec<u64> = (1..=3).filter(|id| *id != node).collect();
            let (client, api) = (cluster.client(), cluster.api(node));
            cluster.open_stream_on(down[0], "/remote").await?;
            client.create(url(node, "/unplaced")).await?;
            cluster.assert_converged().await;
            match partitioned {
                true => cluster.isolate(node),
                false => down.iter().for_each(|id| cluster.kill(*id)),
            }

            let evict = format!("/admin/nodes/{}?if_silent=true", down[0]);
            let requests = async {
                tokio::try_join!(
                    client.head(url(node, "/unplaced")).send(),
                    client.put(url(node, "/new")).send(),
                    client.post(url(node, "/unplaced")).content_type(BINARY).body("x").send(),
                    api.request("DELETE", &evict, |request| request),
                )
            };
            let (head, create, append, evict) =
                tokio::time::timeout(Duration::from_secs(9), requests).await??;
            let redirect = client.get(url(node, "/remote")).send().await?.expect(307)?;
            let ids = format!("{}, {}", down[0], down[1]);
            for (method, response) in
                [("HEAD", &head), ("PUT", &create), ("POST", &append), ("GET", &redirect)]
            {
                ensure!(response.header("headwater-no-quorum") == Some(&ids), "{}", response.describe());
                Description::clients().verify(&Seen::of(method, "/name", response))?;
            }
            let path = format!("/admin/nodes/{node}");
            let refused = api.post(&path, &json!({ "slots": 7 })).await?;
            ensure!(!refused.json()?.to_string().contains("may still"), "{}", refused.describe());
            let cause = format!("no quorum (unreachable: node {}, node {})", down[0], down[1]);
            for response in [create, append, evict, refused] {
                let problem = response.expect(503)?.json()?;
                ensure!(problem.to_string().contains(&cause), "{problem}");
            }
            Ok(())
        });
    }
}
