//! Nodes and commands on `az://`, against Azurite.

use super::backup::migrate;
use anyhow::{Context, ensure};
use headwater_harness::azurite::{Azurite, STORE_URL, signature};
use headwater_harness::{Client, Cluster, eventually, placed_stream, reads_everywhere, run};
use headwater_node_env::Env;
use headwater_node_metadata::{Epoch, NodeId, Position, Session, StreamEpoch, StreamId};
use headwater_node_store::Store;
use headwater_node_store::object::{self, Keys, Writer};
use std::collections::BTreeMap;
use tokio::process::Command;

const SAS: &str = "AZURE_STORAGE_SAS_TOKEN";

fn use_azure(cluster: &Cluster, environment: &BTreeMap<String, String>) {
    for node in cluster.nodes() {
        node.configure(|settings| {
            settings.store = STORE_URL.to_owned();
            settings.env.extend(environment.clone());
        });
    }
}

#[test]
fn a_paused_owner_is_fenced_and_its_appends_survive() {
    run(async {
        let cluster = headwater_harness::cluster!().prepare().await?;
        let azurite = Azurite::start(cluster.dir()).await?;
        use_azure(&cluster, &azurite.environment());
        cluster.start_all().await?;
        cluster.formed().await?;
        let owner = cluster.node(placed_stream(&cluster, cluster.node(1), "/s").await?);
        let other = cluster.node(owner.id() % 3 + 1);
        owner.pause()?;
        eventually("the eviction", || async {
            let node = other.admin().node(owner.id()).await?;
            ensure!(node["state"] == "evicted", "{node}");
            Ok(())
        })
        .await?;
        eventually("the failover", || async { cluster.client().read_all(&other.url("/s")).await }).await?;
        cluster.client().append(other.url("/s"), "second\n").await?;
        owner.resume()?;
        owner.wait_ready().await?;
        reads_everywhere(&cluster, "/s", b"first of /s\nsecond\n").await
    });
}

#[test]
fn a_cluster_moves_to_azure_and_back_with_a_shared_access_signature() {
    run(async {
        let builder = || headwater_harness::cluster!().nodes(1).slow_eviction();
        let (first, azure, last) =
            (builder().start().await?, builder().prepare().await?, builder().prepare().await?);
        let azurite = Azurite::start(azure.dir()).await?;
        let (env, client) = (azurite.environment_with(SAS, &signature("rwdl")), first.client());
        use_azure(&azure, &env);
        for stream in ["/a", "/b"] {
            placed_stream(&first, first.node(1), stream).await?;
        }
        migrate(&first, &azure, &env).await?;
        client.append(azure.url(1, "/a"), "on Azure\n").await?;
        migrate(&azure, &last, &env).await?;
        reads_everywhere(&last, "/a", b"first of /a\non Azure\n").await
    });
}

/// Moves all data objects to an access tier, as a lifecycle rule does.
async fn set_tier(azurite: &Azurite, tier: &str) -> anyhow::Result<()> {
    let environment = azurite.environment();
    let endpoint = &environment["AZURE_STORAGE_ENDPOINT"];
    let prefix = STORE_URL.trim_start_matches("az://");
    let store = Store::open_with(STORE_URL, Env::real(), environment.clone())?;
    for key in store.list_objects(&"data".into()).await? {
        let url = format!("{endpoint}/{prefix}/{key}?comp=tier&{}", signature("w"));
        let response = Client::new().put(url).header("x-ms-access-tier", tier).send().await?;
        ensure!(response.status.is_success(), "{}", response.describe());
    }
    Ok(())
}

#[test]
fn the_log_and_doctor_name_the_archive_tier() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().prepare().await?;
        let azurite = Azurite::start(cluster.dir()).await?;
        use_azure(&cluster, &azurite.environment());
        let node = cluster.node(1);
        node.start().await?;
        placed_stream(&cluster, node, "/s").await?;
        node.terminate().await?;
        set_tier(&azurite, "Archive").await?;
        node.start().await?;

        cluster.client().get(node.url("/s")).send().await?.expect(503)?;
        let report = String::from_utf8(node.try_command(&["doctor"]).await?.stdout)?;
        ensure!(report.contains("store_archived") && !report.contains("store_failing"), "{report}");
        for text in [report, node.log_since_start()] {
            ensure!(text.contains("storage class Archive (BlobArchived)"), "{text}");
        }

        set_tier(&azurite, "Hot").await?;
        eventually("no problems", || node.command(&["doctor"])).await?;
        reads_everywhere(&cluster, "/s", b"first of /s\n").await
    });
}

#[test]
fn an_index_is_read_without_suffix_ranges() {
    run(async {
        let directory = tempfile::tempdir()?;
        let azurite = Azurite::start(directory.path()).await?;
        let store = Store::open_with(STORE_URL, Env::real(), azurite.environment())?;
        let missing = Store::open_with("az://missing/test", Env::real(), azurite.environment())?;
        let keys = Keys::new(Session { node: NodeId(1), epoch: Epoch(1) }, 7);
        // The second index is larger than the first read.
        for streams in [1, 5_000] {
            let mut writer = Writer::new(0);
            for id in 1..=streams {
                writer.add(StreamId(id), StreamEpoch(1), Position(0), ["contents".into()], None, false);
            }
            let written = writer.finish(&keys);
            object::put(&store, &written).await?;
            ensure!(object::read_index(&store, written.key).await?.entries.len() as u64 == streams);
        }
        let error = object::read_index(&store, keys.next()).await.err().context("no such object")?;
        ensure!(error.is_loss(), "{error}");
        let error = object::read_index(&missing, keys.next()).await.err().context("no such container")?;
        ensure!(!error.is_loss(), "{error}");
        Ok(())
    });
}

#[test]
fn configuration_errors_name_the_cause_and_the_setting_but_no_secret() {
    run(async {
        let directory = tempfile::tempdir()?;
        let azurite = Azurite::start(directory.path()).await?;
        let (key, write_only) = ("AZURE_STORAGE_ACCOUNT_KEY", signature("w"));
        let secret = &write_only.split_once("sig=").context("no signature")?.1[..12];
        let in_url = format!("{STORE_URL}?{write_only}");
        let mut without_account = azurite.environment();
        without_account.remove("AZURE_STORAGE_ACCOUNT_NAME");
        let mut refused = azurite.environment_with(SAS, &write_only);
        let closed = format!("http://127.0.0.1:{}", headwater_harness::ports::reserve());
        refused.insert("AZURE_STORAGE_ENDPOINT".to_owned(), closed);
        let cases = [
            ("az://missing", azurite.environment(), "ContainerNotFound", "create the container"),
            (STORE_URL, azurite.environment_with(key, "d3Jvbmc="), "403", "its key or token"),
            (STORE_URL, azurite.environment_with(key, "not base64"), "Access Key", key),
            (STORE_URL, azurite.environment_with(SAS, &write_only), "PermissionMismatch", "read, write"),
            (STORE_URL, azurite.environment_with("AZURE_CLIENT_ID", "dummy"), "no credentials", key),
            (STORE_URL, without_account, "Account must be", "AZURE_STORAGE_ACCOUNT_NAME"),
            (STORE_URL, refused, "Connection refused", "AZURE_STORAGE_ENDPOINT"),
            (&in_url, azurite.environment(), "invalid store URL", "environment variables"),
        ];
        let mut failures = Vec::new();
        for (store, env, cause, remedy) in cases {
            let mut verify = Command::new(env!("CARGO_BIN_EXE_headwater"));
            let output = verify.args(["verify", "--store", store]).env_clear().envs(env).output().await?;
            let error = String::from_utf8_lossy(&output.stderr);
            let is_clear = error.contains(cause) && error.contains(remedy) && !error.contains("AWS");
            if output.status.code() != Some(1) || !is_clear || error.contains(secret) {
                failures.push(format!("{cause}: {}: {error}", output.status));
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    });
}
