//! Concurrent first use of a name through all nodes. One create wins, the others see its result, and no
//! acknowledged append is lost, whichever node becomes the owner.

use crate::harness::operator::{add_latency, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, Response, prebuilt, scale};
use std::collections::BTreeMap;
use tokio::task::JoinSet;

const EQUAL: [&str; 3] = ["application/octet-stream"; 3];
const DIFFERENT: [&str; 3] = ["text/plain", "application/octet-stream", "text/csv"];

fn rounds() -> u64 {
    scale("HEADWATER_ROUNDS", 5, 200)
}

/// The results of one client's create with a body, and of the append that followed.
struct Used {
    node: u64,
    content_type: &'static str,
    created: Response,
    appended: Response,
}

async fn use_first(client: Client, url: String, node: u64, content_type: &'static str) -> Result<Used> {
    let create = client.put(url.clone()).content_type(content_type).body(format!("{node}"));
    let created = create.follow().await?;
    let append = client.post(url).content_type(content_type).body(format!("{}", node + 3));
    Ok(Used { node, content_type, created, appended: append.follow().await? })
}

/// Uses a new name through all nodes at once.
async fn race(cluster: &Cluster, name: &str, content_types: [&'static str; 3]) -> Result<()> {
    let mut clients = JoinSet::new();
    for (node, content_type) in cluster.running().into_iter().zip(content_types) {
        clients.spawn(use_first(cluster.client(), url(node, name), node, content_type));
    }
    let mut used = Vec::new();
    while let Some(done) = clients.join_next().await {
        used.push(done??);
    }
    let winners: Vec<&Used> = used.iter().filter(|it| it.created.status == 201).collect();
    let [winner] = winners[..] else {
        anyhow::bail!("{} clients created the stream", winners.len());
    };
    // Check each client's responses, and derive the expected content from them.
    let mut expected = BTreeMap::from([(winner.node.to_string(), 1)]);
    for it in &used {
        let same = it.content_type == winner.content_type;
        let (created, appended) = (it.created.status.as_u16(), it.appended.status.as_u16());
        let status = if it.node == winner.node {
            201
        } else if same {
            200
        } else {
            409
        };
        ensure!(created == status, "node {}: the create returned {}", it.node, it.created.describe());
        ensure!(appended == if same { 204 } else { 409 }, "node {}: {}", it.node, it.appended.describe());
        if same {
            expected.insert((it.node + 3).to_string(), 1);
        }
    }
    for node in cluster.running() {
        let read = cluster.client().read_all(&url(node, name)).await?;
        let text = String::from_utf8(read.to_vec())?;
        ensure!(
            text.starts_with(&winner.node.to_string()),
            "node {} won, the first content is {text:?}",
            winner.node
        );
        let mut found = BTreeMap::new();
        text.chars().for_each(|c| *found.entry(c.to_string()).or_insert(0) += 1);
        ensure!(found == expected, "through node {node}: {text:?}, expected {expected:?}");
    }
    cluster.agreed_owner(name).await.map(|_| ())
}

/// Cases: OWN-10.
#[test]
fn concurrent_creates_have_one_winner() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        for round in 0..rounds() {
            let name = format!("/races/equal/{round}");
            race(cluster, &name, EQUAL).await.with_context(|| name.clone())?;
            let name = format!("/races/different/{round}");
            race(cluster, &name, DIFFERENT).await.with_context(|| name.clone())?;
        }
        // Place every stream on one node, so that most entry nodes are not the owner.
        let admin = cluster.api(1);
        let put = admin.put_policy("highest-id", prebuilt("highest-id")?).await?.expect(201)?.json()?;
        admin.activate(put["digest"].as_str().context("no digest")?).await?;
        for round in 0..rounds() {
            let name = format!("/races/elsewhere/{round}");
            race(cluster, &name, EQUAL).await.with_context(|| name.clone())?;
            ensure!(admin.stream(&name).await?["owner"] == 3, "the policy has every stream on node 3");
        }
        let mut second = 0.0;
        for node in cluster.running() {
            second += cluster.api(node).metric("headwater_stream_places_redundant_total").await?;
        }
        println!("{second} placements were redundant");
        cluster.assert_converged().await;
        Ok(())
    });
}
