//! A single node whose only store is PostgreSQL, which fails over.

use anyhow::{Context, Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::postgres::{self, Postgres};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, cluster, eventually, run};
use std::time::Duration;

/// Where the replica stops, these streams are open, released, never opened and not created yet.
const STREAMS: [&str; 4] = ["/open", "/released", "/unopened", "/new"];

/// How the node ends.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Killed,
    Stopped,
    /// It runs on, and retries a write to the archive on the replica.
    NoticesLoss,
}

struct Failover {
    cluster: Cluster,
    /// The offset of each stream after its last append on the former primary.
    offsets: Vec<String>,
    _replica: Postgres,
}

async fn append(cluster: &Cluster, path: &str, text: &'static str) -> Result<String> {
    let response = cluster.client().append(cluster.node(1).url(path), text).await?;
    Ok(response.next_offset().context("no offset")?.to_owned())
}

const STALL_SEGMENTS: &str = "
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_sleep(60);
        RETURN NEW;
    END $$;
    CREATE TRIGGER stall BEFORE INSERT ON main FOR EACH ROW WHEN (NEW.key LIKE 'meta/%') EXECUTE FUNCTION stall();
";

/// Returns once the write of a segment is in flight.
async fn stall_archive(cluster: &Cluster, primary: &Postgres) -> Result<()> {
    primary.sql(STALL_SEGMENTS).await?;
    let create = async {
        let _ = cluster.client().create(cluster.node(1).url("/stalled")).await;
        std::future::pending().await
    };
    let stalled = eventually("a stalled write", || async {
        ensure!(
            primary.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'").await? != "0"
        );
        Ok(())
    });
    tokio::select! {
        biased;
        result = create => result,
        result = stalled => result,
    }
}

impl Failover {
    async fn run(is_lossy: bool, ending: Ending) -> Result<Failover> {
        let primary = Postgres::start().await?;
        let replica = primary.synchronous_standby().await?;
        let builder = cluster!().nodes(1).env("HEADWATER_AUTO_RESTORE", "true");
        let cluster = builder.each(primary.as_store("main")).prepare().await?;
        let node = cluster.node(1);
        let both_hosts = format!("@127.0.0.1:{},", primary.port());
        node.configure(|it| it.store = postgres::url_at(replica.port(), "main").replace('@', &both_hosts));
        node.start().await?;
        cluster.client().create(node.url("/released")).await?;
        append(&cluster, "/released", "kept;").await?;
        node.terminate().await?;
        node.start().await?;
        cluster.client().create(node.url("/open")).await?;
        append(&cluster, "/open", "kept;").await?;
        cluster.client().create(node.url("/unopened")).await?;

        if is_lossy {
            primary.set("synchronous_standby_names", "").await?;
            replica.disconnect().await?;
        }
        cluster.client().create(node.url("/new")).await?;
        let mut offsets = Vec::new();
        for path in STREAMS {
            offsets.push(append(&cluster, path, "last;").await?);
        }
        match ending {
            Ending::Killed => node.kill().await?,
            Ending::Stopped => ensure!(node.terminate().await? == Ended::Code(0)),
            Ending::NoticesLoss => stall_archive(&cluster, &primary).await?,
        }
        replica.promote().await?;
        primary.stop().await?;
        if ending == Ending::NoticesLoss {
            ensure!(node.wait_exit(WAIT_TIMEOUT).await? == Ended::Code(1));
        }
        Ok(Failover { cluster, offsets, _replica: replica })
    }

    /// Appends to each stream, and checks the status of a read from its old offset.
    async fn expect_reads(&self, statuses: [u16; 4]) -> Result<()> {
        let (node, client) = (self.cluster.node(1), self.cluster.client());
        for ((path, offset), status) in STREAMS.into_iter().zip(&self.offsets).zip(statuses) {
            append(&self.cluster, path, "other data;").await?;
            let response = client.get(node.url(&format!("{path}?offset={offset}"))).follow().await?;
            let text = response.expect(status).context(path)?.text();
            ensure!(status != 200 || text == "other data;", "{path}: {text}");
        }
        for path in ["/open", "/released"] {
            ensure!(client.get(node.url(path)).follow().await?.text().starts_with("kept;"), "{path}");
        }
        Ok(())
    }

    async fn start_and_expect_lost_offsets(&self) -> Result<()> {
        let node = self.cluster.node(1);
        node.start().await?;
        // This is another stream, to which the old offset is foreign.
        self.cluster.client().create(node.url("/new")).await?;
        // After the restart, `/released` got new offsets, of which the replica knows nothing.
        self.expect_reads([410, 400, 410, 400]).await
    }
}

#[test]
fn an_empty_disk_rejects_lost_offsets_after_the_node_has_noticed() {
    run(async {
        let failover = Failover::run(true, Ending::NoticesLoss).await?;
        failover.cluster.node(1).wipe()?;
        failover.start_and_expect_lost_offsets().await
    });
}

#[test]
fn an_empty_disk_rejects_lost_offsets_after_a_kill() {
    run(async {
        let failover = Failover::run(true, Ending::Killed).await?;
        failover.cluster.node(1).wipe()?;
        failover.start_and_expect_lost_offsets().await
    });
}

#[test]
fn a_kept_disk_is_refused_and_a_manual_restore_rejects_lost_offsets() {
    run(async {
        let failover = Failover::run(true, Ending::Stopped).await?;
        let node = failover.cluster.node(1);
        node.spawn()?;
        ensure!(node.wait_exit(WAIT_TIMEOUT).await? == Ended::Code(1));
        ensure!(node.log_since_start().contains("headwater restore"), "{}", node.last_lines(10));
        node.wipe()?;
        let output = node.restore(&["--yes"], "").await?;
        ensure!(output.status.success(), "{output:?}");
        failover.start_and_expect_lost_offsets().await
    });
}

#[test]
fn a_lossless_failover_keeps_every_offset() {
    run(async {
        let failover = Failover::run(false, Ending::Stopped).await?;
        let node = failover.cluster.node(1);
        node.wipe()?;
        node.start().await?;
        failover.expect_reads([200; 4]).await
    });
}

#[test]
fn a_node_stops_although_a_proxy_keeps_its_connections_to_the_former_primary() {
    /// Well below the timeout of a listing, for which the node must not wait.
    const STOP_TIMEOUT: Duration = Duration::from_secs(40);
    /// After this long, the node's periodic look at its archive is among them.
    const BLOCKED_LISTINGS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' \
        AND query LIKE '%ORDER BY key%' AND query_start < now() - interval '3 s'";

    run(async {
        let primary = Postgres::start().await?;
        let proxy = primary.proxy().await?;
        let cluster = cluster!().nodes(1).each(primary.as_store("main")).prepare().await?;
        let node = cluster.node(1);
        node.configure(|it| it.store = postgres::url_at(proxy.port(), "main"));
        node.start().await?;
        let replica = primary.standby().await?;
        replica.disconnect().await?;
        cluster.client().create(node.url("/lost")).await?;

        // The node looks for the end of its archive, and gets no response.
        let silence = primary.sql("BEGIN; LOCK TABLE main; SELECT pg_sleep(600)");
        let fail_over = async {
            eventually("a blocked listing", || async {
                ensure!(primary.sql(BLOCKED_LISTINGS).await? != "0");
                Ok(())
            })
            .await?;
            replica.promote().await?;
            proxy.retarget(replica.port());
            node.wait_exit(STOP_TIMEOUT).await
        };
        let ended = tokio::select! {
            result = silence => anyhow::bail!("the lock was released: {result:?}"),
            ended = fail_over => ended?,
        };

        ensure!(ended == Ended::Code(1), "{ended:?}");
        ensure!(node.log_since_start().contains("older copy"), "{}", node.last_lines(10));
        Ok(())
    });
}
