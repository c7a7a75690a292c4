//! Nodes on a real MinIO server.

use anyhow::{Context, Result, ensure};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::s3::{Effect, Rule, StoreProxy};
use headwater_harness::{Builder, Cluster, eventually, files_below, placed_stream, reads_everywhere, run};
use tokio::process::Command;

const ENDPOINT: &str = "AWS_ENDPOINT_URL_S3";

/// Starts MinIO and configures the nodes for it without starting them.
async fn prepare(builder: Builder) -> Result<(Minio, Cluster)> {
    let cluster = builder.prepare().await?;
    let minio = Minio::start(cluster.dir()).await?;
    for node in cluster.nodes() {
        node.configure(|settings| {
            settings.store = STORE_URL.to_owned();
            settings.env.extend(minio.environment());
        });
    }
    Ok((minio, cluster))
}

#[test]
fn a_cluster_fails_over_and_warns_about_versioning_and_profiles() {
    run(async {
        let (minio, cluster) = prepare(headwater_harness::cluster!().env("AWS_PROFILE", "work")).await?;
        cluster.start_all().await?;
        cluster.formed().await?;
        let owner = cluster.node(placed_stream(&cluster, cluster.node(1), "/s").await?);
        owner.kill().await?;
        let url = cluster.url(owner.id() % 3 + 1, "/s");
        eventually("the failover", || cluster.client().read_all(&url)).await?;
        cluster.client().append(&url, "second\n").await?;
        ensure!(!owner.log().contains("lifecycle rule"), "{}", owner.log());

        minio.set_versioning("Enabled").await?;
        owner.start().await?;
        reads_everywhere(&cluster, "/s", b"first of /s\nsecond\n").await?;
        let log = owner.log_since_start();
        for warning in ["lifecycle rule", "ignoring AWS_PROFILE"] {
            ensure!(log.matches(warning).count() == 1, "expected `{warning}` once: {log}");
        }

        // The versions remain, and a new process has not seen them being made.
        minio.set_versioning("Suspended").await?;
        owner.kill().await?;
        owner.start().await?;
        ensure!(owner.log_since_start().contains("lifecycle rule"), "{}", owner.log_since_start());
        Ok(())
    });
}

#[test]
fn a_purge_fails_once_the_bucket_keeps_versions() {
    run(async {
        let (minio, cluster) = prepare(headwater_harness::cluster!().nodes(1)).await?;
        cluster.start_all().await?;
        let admin = cluster.node(1).admin();
        let purge = ["purge", "--wait", "--json", "--admin", admin.base()];
        super::backup::headwater(0, &purge, &Default::default()).await?;

        minio.set_versioning("Enabled").await?;
        let (stdout, stderr) = super::backup::headwater(1, &purge, &Default::default()).await?;
        ensure!(stdout.contains("warnings") && stderr.contains("noncurrent versions"), "{stdout}{stderr}");
        Ok(())
    });
}

#[test]
fn a_node_starts_behind_a_gateway_without_bulk_delete() {
    run(async {
        let (minio, cluster) = prepare(headwater_harness::cluster!().nodes(1)).await?;
        let gateway = StoreProxy::start(minio.endpoint()).await?;
        gateway.plant(vec![Rule::new(Effect::FailWithoutApplying(501), |method, _| method == "POST")]);
        let endpoint = gateway.environment(1).remove("AWS_ENDPOINT").context("no endpoint")?;
        cluster.node(1).configure(|settings| settings.env.extend([(ENDPOINT.to_owned(), endpoint)]));
        cluster.node(1).start().await?;
        placed_stream(&cluster, cluster.node(1), "/s").await?;
        ensure!(
            gateway.affected() == 1 && gateway.requests("DELETE") > 0,
            "{} bulk deletes",
            gateway.affected()
        );
        let stored = |prefix| files_below(&cluster.dir().join("minio/headwater/test").join(prefix));
        ensure!(!stored("cluster").is_empty() && stored("probe").is_empty(), "{:?}", stored(""));
        Ok(())
    });
}

#[test]
fn configuration_errors_name_the_cause_and_the_setting() {
    run(async {
        let directory = tempfile::tempdir()?;
        let minio = Minio::start(directory.path()).await?;
        let endpoint = &minio.environment()[ENDPOINT];
        let (https, bare) = (endpoint.replace("http:", "https:"), endpoint.replace("http://", ""));
        let mut failures = Vec::new();
        for (store, variable, cause, remedy) in [
            ("s3://missing", None, "NoSuchBucket", "create the bucket"),
            (STORE_URL, Some(("AWS_ACCESS_KEY_ID", "wrong")), "InvalidAccessKeyId", "AWS_ACCESS_KEY_ID"),
            (STORE_URL, Some(("AWS_SECRET_ACCESS_KEY", "wrong")), "Signature", "AWS_SECRET_ACCESS_KEY"),
            (STORE_URL, Some(("AWS_SESSION_TOKEN", "wrong")), "InvalidToken", "AWS_SESSION_TOKEN"),
            (STORE_URL, Some(("AWS_REGION", "us-west-2")), "eu-west-1", "AWS_REGION"),
            (STORE_URL, Some(("AWS_ALLOW_HTTP", "false")), "plain HTTP", "AWS_ALLOW_HTTP=true"),
            (STORE_URL, Some((ENDPOINT, https.as_str())), "corrupt message", "use http://"),
            (STORE_URL, Some((ENDPOINT, bare.as_str())), "must be a URL", ENDPOINT),
        ] {
            let mut verify = Command::new(env!("CARGO_BIN_EXE_headwater"));
            verify.args(["verify", "--store", store]).env_clear().envs(minio.environment()).envs(variable);
            let output = verify.output().await?;
            let error = String::from_utf8_lossy(&output.stderr);
            if output.status.code() != Some(1) || !error.contains(cause) || !error.contains(remedy) {
                failures.push(format!("{store} with {variable:?}: {}: {error}", output.status));
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    });
}
