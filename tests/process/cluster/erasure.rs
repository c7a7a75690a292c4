//! After `headwater purge --wait`, no file and no row holds deleted bytes.

use anyhow::{Context, Result, ensure};
use headwater_harness::postgres::Postgres;
use headwater_harness::{Cluster, files_below, placed_stream, reads_everywhere, run, transfer};
use headwater_node_env::Env;
use std::fs;

const BINARY: &str = "application/octet-stream";

fn random_text() -> String {
    format!("{:032x}", Env::real().entropy.u128())
}

/// The files and rows that hold any of the texts.
async fn search(cluster: &Cluster, database: Option<&Postgres>, texts: &[&String]) -> Result<Vec<String>> {
    let mut places = Vec::new();
    for path in files_below(cluster.dir()) {
        // The nodes are running, so a file may be gone.
        let Ok(bytes) = fs::read(&path) else { continue };
        // Most of a WAL segment is zeros.
        let used =
            bytes.chunks(4096).rposition(|block| *block != [0; 4096]).map_or(0, |last| (last + 1) * 4096);
        let contents = String::from_utf8_lossy(&bytes[..used.min(bytes.len())]);
        if texts.iter().any(|text| contents.contains(*text)) {
            places.push(path.display().to_string());
        }
    }
    if let Some(database) = database {
        let tests = texts.iter().map(|text| format!("position('{text}'::bytea IN contents) > 0"));
        let statement = format!("SELECT key FROM objects WHERE {}", Vec::from_iter(tests).join(" OR "));
        places.extend(database.sql(&statement).await?.lines().map(|key| format!("row {key}")));
    }
    Ok(places)
}

async fn purge_leaves_nothing(cluster: &Cluster, database: Option<&Postgres>) -> Result<()> {
    let (client, node) = (cluster.client(), cluster.node(1));
    ensure!(node.settings().data.starts_with(cluster.dir()), "the search would miss the data directories");
    let [live, producer, deleted, trimmed, kept, uncommitted] = [(); 6].map(|()| random_text());
    for stream in ["/live", "/deleted", "/trimmed"] {
        if placed_stream(cluster, node, stream).await? != 1 {
            transfer(cluster, stream, 1).await?;
        }
    }
    client.append(node.url("/live"), live.clone()).await?;
    let request = client.post(node.url("/deleted")).content_type(BINARY).header("producer-id", &producer);
    let request = request.header("producer-epoch", "0").header("producer-seq", "0");
    request.body(deleted.clone()).follow().await?.expect(200)?;
    let appended = client.append(node.url("/trimmed"), trimmed.clone()).await?;
    client.append(node.url("/trimmed"), kept.clone()).await?;
    // The trim commits all three streams to one object, and ends inside a run.
    let path = format!("/trimmed/__ds/trim?before={}", appended.next_offset().context("no offset")?);
    client.post(node.url(&path)).follow().await?.expect(204)?;
    client.append(node.url("/deleted"), uncommitted.clone()).await?;
    client.delete(node.url("/deleted")).follow().await?.expect(204)?;
    let (gone, content) =
        ([&producer, &deleted, &trimmed, &uncommitted], client.read_all(&node.url("/live")).await?);
    for text in gone {
        ensure!(!search(cluster, database, &[text]).await?.is_empty(), "the search does not find {text}");
    }

    let printed = cluster.node(2).command(&["purge", "--wait"]).await?;
    ensure!(printed.starts_with("deleted data is erased from the stores: rewrote"), "{printed}");
    let places = search(cluster, database, &gone).await?;
    ensure!(places.is_empty(), "deleted data remains in {places:?}");

    // The owner would respond from memory.
    node.restart_hard().await?;
    cluster.formed().await?;
    reads_everywhere(cluster, "/live", &content).await?;
    reads_everywhere(cluster, "/trimmed", kept.as_bytes()).await
}

#[test]
fn purge_leaves_nothing_in_a_directory() {
    run(async { purge_leaves_nothing(&headwater_harness::cluster!().nodes(2).start().await?, None).await });
}

#[test]
fn purge_leaves_nothing_in_postgres() {
    run(async {
        let server = Postgres::start().await?;
        let cluster = headwater_harness::cluster!().nodes(2).each(server.as_store("objects")).start().await?;
        purge_leaves_nothing(&cluster, Some(&server)).await
    });
}
