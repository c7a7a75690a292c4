//! A request id follows its request through redirects, forwards and proposals, into the log of every node involved.

use anyhow::{Result, ensure};
use headwater_harness::{Cluster, eventually, run};

#[test]
fn every_involved_node_logs_the_request_id() {
    run(async {
        let log = "info,headwater_node=debug";
        let cluster = headwater_harness::cluster!().slow_eviction().env("HEADWATER_LOG", log).start().await?;
        let (mut redirected, mut led) = (0, 0);
        for number in 0..6 {
            let leader = cluster.leader().await?;
            // Enter at a follower, which may not become the owner either, so that requests cross nodes.
            let entry = cluster.other_than(leader)?;
            let stream = format!("/ids/{number}");
            let id = |what: &str| format!("{what}-{number}-7f3a");
            let client = cluster.client();

            let create = client.put(entry.url(&stream)).header("x-request-id", &id("create"));
            let response = create.content_type("text/plain").send().await?.expect(201)?;
            ensure!(response.header("x-request-id") == Some(&id("create")), "{}", response.describe());
            logged(&cluster, entry.id(), &id("create")).await?;

            // The first append proposes both the placement and the opening of the stream.
            let append = client.post(entry.url(&stream)).header("x-request-id", &id("append"));
            let response = append.content_type("text/plain").body("one").follow().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            let owner = cluster.agreed_owner(&stream).await?;
            for node in [entry.id(), owner] {
                logged(&cluster, node, &id("append")).await?;
            }
            // If the leader changed meanwhile, it is unknown which node got the proposals.
            if entry.admin().cluster().await?["leader"] == leader {
                led += 1;
                logged(&cluster, leader, &id("create")).await?;
                logged(&cluster, leader, &id("append")).await?;
            }
            if owner == entry.id() {
                continue;
            }
            redirected += 1;

            // A closing append with a body is forwarded.
            let close = client.post(entry.url(&stream)).header("x-request-id", &id("close"));
            let close = close.header("stream-closed", "true").content_type("text/plain");
            let response = close.body("two").send().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            ensure!(response.header("x-request-id") == Some(&id("close")), "{}", response.describe());
            logged(&cluster, entry.id(), &id("close")).await?;
            logged(&cluster, owner, &id("close")).await?;
        }
        ensure!(redirected > 0, "every stream was placed on its entry node");
        ensure!(led > 0, "the leader changed in every round, so its log was never checked");
        let response = cluster.client().get(cluster.url(1, "/ids/none")).send().await?.expect(404)?;
        ensure!(response.header("x-request-id").is_some_and(|id| !id.is_empty()), "{}", response.describe());
        Ok(())
    });
}

async fn logged(cluster: &Cluster, node: u64, id: &str) -> Result<()> {
    eventually("the log line", || async {
        ensure!(cluster.node(node).log().contains(id), "node {node} did not log {id}");
        Ok(())
    })
    .await
}
