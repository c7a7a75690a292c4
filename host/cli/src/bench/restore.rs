//! `headwater bench restore`: kills a node, takes away its data directory and times the restore.
//!
//! Every stream has a record and is open when the node dies, so every stream also needs recovery.

use super::client::{Connection, Response};
use super::driver::Driver;
use super::schedule::Schedule;
use super::streams::Streams;
use super::workload::NumberedRequest;
use crate::local_cluster::LocalCluster;
use crate::output::{print_json, print_table};
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use http::Method;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `headwater bench restore`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RestoreArgs {
    /// Number of streams.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    streams: u32,
    /// An empty directory for all cluster data.
    #[arg(long, value_name = "DIR", default_value = "headwater-restore")]
    dir: PathBuf,
    /// Client port of the node. Other ports are assigned as in `headwater dev`.
    #[arg(long, value_name = "PORT", default_value_t = 5787)]
    port: u16,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

const CONNECTIONS: usize = 128;
const RECORD: &[u8] = &[b'x'; 100];
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the benchmark.
pub(crate) async fn run(args: RestoreArgs, env: Env) -> anyhow::Result<Exit> {
    // Data from an earlier run would distort the results.
    let is_used = env.disk.list(&args.dir).is_ok_and(|entries| !entries.is_empty());
    ensure!(!is_used, "{} is not empty; remove it or choose another --dir", args.dir.display());

    let cluster = LocalCluster::prepare(&env, &args.dir, 1, args.port).await?;
    let mut cluster = cluster.serve_args(vec!["--drain-timeout=0s".to_owned()]).start()?;
    let steps = measure(&env, &mut cluster, usize::try_from(args.streams)?).await;
    cluster.stop().await;
    if args.json {
        let rows = steps?.map(|(what, seconds)| json!({ "what": what, "seconds": seconds }));
        print_json(&json!({ "streams": args.streams, "rows": rows }));
    } else {
        let rows = steps?.map(|(what, seconds)| vec![what.to_owned(), format!("{seconds:.2}")]);
        print_table(&["", "s since the restore began"], &rows);
    }
    Ok(Exit::Done)
}

/// Returns the seconds from the start of the restore to the end of each step.
async fn measure(
    env: &Env,
    cluster: &mut LocalCluster,
    streams: usize,
) -> anyhow::Result<[(&'static str, f64); 4]> {
    cluster.wait_ready().await?;
    let prefix = format!("http://{}/bench/", cluster.nodes[0].client);
    note!("writing {streams} streams");
    let driver = Driver::new(env, CONNECTIONS);
    Streams::default().create(&driver.labelled("create"), &prefix, streams).await.without_errors()?;
    let append = NumberedRequest {
        prefix: prefix.clone(),
        method: Method::POST,
        body: RECORD,
        check: |it| it.expect(&[204]),
    };
    driver.labelled("append").run(Schedule::Count(streams), append).await.without_errors()?;
    cluster.children[0].kill().await?;
    env.disk
        .rename(&cluster.data_dir(&cluster.nodes[0]), &cluster.dir.join("lost"))
        .context("cannot move the data directory")?;

    note!("restoring");
    let start = env.clock.monotonic();
    let step = |what| (what, (env.clock.monotonic() - start).as_secs_f64());
    let output = cluster.command("restore", &cluster.nodes[0])?.arg("--yes").output().await?;
    ensure!(output.status.success(), "restore failed: {}", String::from_utf8_lossy(&output.stderr));
    let restored = step("restore finished");
    cluster.restart(0).await?;
    cluster.wait_ready().await?;
    let ready = step("node ready");
    env.timeout(RECOVERY_TIMEOUT, wait_for_recovery(env, &format!("{prefix}{}", streams - 1)))
        .await
        .context("timed out waiting for the streams to be recovered")??;
    let serving = step("newest stream read");
    let read = NumberedRequest { prefix, method: Method::GET, body: b"", check: expect_record };
    driver.labelled("read").run(Schedule::Count(streams), read).await.without_errors()?;
    Ok([restored, ready, serving, step("all streams read")])
}

async fn wait_for_recovery(env: &Env, url: &str) -> anyhow::Result<Response> {
    let mut connection = Connection::new(env);
    loop {
        let response = connection.call(Method::GET, url, Bytes::new()).await?;
        if response.status != 503 {
            return expect_record(response);
        }
        env.clock.sleep(Duration::from_millis(20)).await;
    }
}

fn expect_record(response: Response) -> anyhow::Result<Response> {
    let response = response.expect(&[200])?;
    ensure!(
        response.length == RECORD.len(),
        "{} has {} of {} bytes",
        response.url,
        response.length,
        RECORD.len()
    );
    Ok(response)
}
