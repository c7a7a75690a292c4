//! Moves a cluster between two MinIO servers, as `docs/recovery.md` describes.

use super::backup::headwater;
use anyhow::{Context, Result, ensure};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::{Cluster, Node, eventually, placed_stream, reads_everywhere, run};
use headwater_node_env::Env;
use headwater_node_store::Store;
use object_store::path::Path;

const NEW_URL: &str = "s3://headwater/moved";

/// A cluster on the first of two servers, with the stream `/s`.
async fn start() -> Result<(Cluster, Minio, Minio)> {
    let cluster =
        headwater_harness::cluster!().slow_eviction().arg("--drain-timeout", "2s").prepare().await?;
    let second = cluster.dir().join("second");
    std::fs::create_dir(&second)?;
    let (old, new) = tokio::try_join!(Minio::start(cluster.dir()), Minio::start(&second))?;
    point_at(&cluster, STORE_URL, &old);
    cluster.start_all().await?;
    cluster.formed().await?;
    placed_stream(&cluster, cluster.node(1), "/s").await?;
    Ok((cluster, old, new))
}

fn point_at(cluster: &Cluster, url: &str, server: &Minio) {
    for node in cluster.nodes() {
        node.configure(|settings| {
            settings.store = url.to_owned();
            settings.env.extend(server.environment());
        });
    }
}

async fn stop(cluster: &Cluster) -> Result<()> {
    futures_util::future::try_join_all(cluster.nodes().iter().map(Node::terminate)).await.map(drop)
}

/// Like `aws s3 sync --delete`, leaving out the keys that start with `skipped`.
async fn sync(old: &Minio, new: &Minio, skipped: Option<&str>) -> Result<()> {
    copy(&Store::open_with(STORE_URL, Env::real(), old.environment())?, new, skipped).await
}

async fn copy(from: &Store, new: &Minio, skipped: Option<&str>) -> Result<()> {
    let to = Store::open_with(NEW_URL, Env::real(), new.environment())?;
    to.on_any_server().delete_objects(&to.list_objects(&Path::default()).await?).await?;
    for key in from.list_objects(&Path::default()).await? {
        let is_skipped = skipped.is_some_and(|prefix| key.as_ref().starts_with(prefix));
        if let Some(bytes) = from.read_object(&key).await?.filter(|_| !is_skipped) {
            to.create_object(&key, bytes).await?;
        }
    }
    Ok(())
}

/// Makes a change, and waits until the data directory of node 1 requires an archive that has it.
async fn advance_archive(cluster: &Cluster) -> Result<()> {
    let node = cluster.node(1);
    let before = cluster.same_state().await?;
    cluster.client().create(node.url("/later")).await?;
    eventually("the recorded position", || async {
        let text = std::fs::read_to_string(node.settings().data.join("archived"))?;
        ensure!(text.split_whitespace().last().context("empty")?.parse::<u64>()? > before, "{text}");
        Ok(())
    })
    .await
}

/// Appends once more, and expects all of `/s` and a healthy cluster.
async fn expect_moved(cluster: &Cluster, appended: &str) -> Result<()> {
    let url = cluster.url(2, "/s");
    eventually("the recovery", || cluster.client().read_all(&url)).await?;
    cluster.client().append(&url, "moved\n").await?;
    reads_everywhere(cluster, "/s", format!("first of /s\n{appended}moved\n").as_bytes()).await?;
    eventually("no problems", || cluster.node(1).command(&["doctor"])).await.map(drop)
}

#[test]
fn a_stopped_cluster_moves_to_a_copy_of_its_bucket() {
    run(async {
        let (cluster, old, new) = start().await?;
        let (client, env) = (cluster.client(), new.environment());
        sync(&old, &new, None).await?;
        advance_archive(&cluster).await?;
        client.put(cluster.url(1, "/whole")).content_type("text/plain").body("x").create().await?;
        let appended = client.append(cluster.url(1, "/s"), "second\n").await?;
        let offset = appended.next_offset().context("no offset")?;
        stop(&cluster).await?;

        point_at(&cluster, NEW_URL, &new);
        expect_refusal(cluster.node(1), "older copy").await?;
        sync(&old, &new, Some("data/")).await?;
        let (report, _) = headwater(1, &["verify", "--store", NEW_URL], &env).await?;
        ensure!(report.contains("damaged stream /whole"), "{report}");
        sync(&old, &new, None).await?;
        let (copy, _) = headwater(0, &["verify", "--store", NEW_URL], &env).await?;
        let (original, _) = headwater(0, &["verify", "--store", STORE_URL], &old.environment()).await?;
        ensure!(copy == original, "{copy} differs from {original}");

        drop(old);
        cluster.start_all().await?;
        expect_moved(&cluster, "second\n").await?;
        let resumed =
            client.get(cluster.url(3, &format!("/s?offset={offset}"))).follow().await?.expect(200)?;
        ensure!(resumed.text() == "moved\n", "{}", resumed.describe());
        Ok(())
    });
}

#[test]
fn a_cluster_moves_by_backup_and_restore() {
    run(async {
        let (cluster, old, new) = start().await?;
        let (admin, mut env) = (cluster.node(1).admin(), old.environment());
        env.extend(
            new.environment().into_iter().map(|(name, value)| (format!("HEADWATER_BACKUP_{name}"), value)),
        );
        let backup = ["backup", "--to", NEW_URL, "--admin", admin.base()];
        headwater(0, &backup, &env).await?;
        cluster.client().append(cluster.url(1, "/s"), "second\n").await?;
        headwater(0, &backup, &env).await?;
        stop(&cluster).await?;
        drop(old);
        point_at(&cluster, NEW_URL, &new);

        expect_refusal(cluster.node(1), "run `headwater restore` on it first").await?;
        cluster.node(1).wipe()?;
        let restored = cluster.node(1).restore(&["--yes"], "").await?;
        ensure!(restored.status.success(), "{restored:?}");
        expect_refusal(cluster.node(2), "cluster id mismatch").await?;
        cluster.nodes()[1..].iter().try_for_each(Node::wipe)?;
        cluster.start_all().await?;
        expect_moved(&cluster, "second\n").await
    });
}

#[test]
fn a_directory_copied_to_a_bucket_leaves_no_stuck_recovery() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let (node, bucket) = (cluster.node(1), Minio::start(cluster.dir()).await?);
        placed_stream(&cluster, node, "/s").await?;
        stop(&cluster).await?;
        copy(&Store::open(cluster.store_url(), Env::real())?, &bucket, None).await?;
        point_at(&cluster, NEW_URL, &bucket);
        node.start().await?;
        super::damage::expect_recovery(node).await?;
        reads_everywhere(&cluster, "/s", b"first of /s\n").await
    });
}

async fn expect_refusal(node: &Node, error: &str) -> Result<()> {
    node.spawn()?;
    node.wait_exit(headwater_harness::wait::WAIT_TIMEOUT).await?;
    ensure!(node.log_since_start().contains(error), "{}", node.log_since_start());
    Ok(())
}
