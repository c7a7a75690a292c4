//! Real processes under load, with their WALs in PostgreSQL.

use anyhow::{Context, Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::ownership::{Lines, epoch, owned_by};
use headwater_harness::postgres::{self, Postgres};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, Node, Store, cluster, eventually, run, scale};
use serde_json::json;
use std::time::Duration;

const VARIABLE: &str = "HEADWATER_WAL_STORE";

async fn start_load(cluster: &Cluster) -> Result<Load> {
    let load = Load::start(cluster, Shape { pause: Duration::from_millis(10), ..Shape::default() }).await?;
    load.progress(30).await?;
    Ok(load)
}

/// The owner of one of the load's streams.
async fn busy_node<'a>(cluster: &'a Cluster, load: &Load) -> Result<&'a Node> {
    Ok(cluster.node(cluster.agreed_owner(&load.streams()[0]).await?))
}

/// Waits until the other nodes have evicted `node` and recovered its WAL.
async fn wait_for_takeover(cluster: &Cluster, node: &Node) -> Result<()> {
    let admin = cluster.other_than(node.id())?.admin();
    eventually("the takeover", || async {
        ensure!(admin.node(node.id()).await?["state"] == "evicted");
        ensure!(admin.cluster().await?["recoveries"] == json!([]));
        Ok(())
    })
    .await
}

async fn wait_for_problem(node: &Node, code: &str) -> Result<String> {
    eventually(code, || async {
        let report = String::from_utf8(node.try_command(&["doctor"]).await?.stdout)?;
        ensure!(report.contains(code), "{report}");
        Ok(report)
    })
    .await
}

#[test]
fn kills_and_pauses_lose_nothing() {
    run(async {
        let database = Postgres::start().await?;
        let cluster = cluster!().each(database.as_wal_store("wal")).start().await?;
        let load = start_load(&cluster).await?;
        for _ in 0..scale("HEADWATER_ROUNDS", 1, 5) {
            let killed = busy_node(&cluster, &load).await?;
            killed.kill().await?;
            wait_for_takeover(&cluster, killed).await?;
            killed.start().await?;
            load.progress(30).await.context("after a kill")?;

            let paused = busy_node(&cluster, &load).await?;
            paused.pause()?;
            wait_for_takeover(&cluster, paused).await?;
            paused.resume()?;
            paused.wait_ready().await?;
            load.progress(30).await.context("after a pause")?;
        }
        load.verify(&cluster).await
    });
}

#[test]
fn a_database_crash_and_cut_connections_lose_nothing() {
    run(async {
        let database = Postgres::start().await?;
        let proxy = database.proxy().await?;
        let url = postgres::url_at(proxy.port(), "wal");
        let builder = cluster!().slow_eviction().each(database.as_wal_store("wal"));
        let cluster = builder.env(VARIABLE, &url).start().await?;
        let load = start_load(&cluster).await?;

        database.stop().await?;
        let report = wait_for_problem(cluster.node(1), "wal_store_failing").await?;
        ensure!(report.contains(&url) && !report.contains(postgres::PASSWORD), "{report}");
        database.restart().await?;
        load.progress(30).await.context("after the crash")?;

        for _ in 0..scale("HEADWATER_ROUNDS", 3, 30) {
            let before = proxy.affected();
            proxy.reset_when_cut();
            proxy.cut_all();
            eventually("a cut", || async { (proxy.affected() > before).then_some(()).context("none") })
                .await?;
            proxy.clear();
            load.progress(30).await.context("after a cut")?;
        }
        // The WALs now include groups whose outcome was unknown.
        busy_node(&cluster, &load).await?.restart_hard().await?;
        load.progress(30).await?;
        load.verify(&cluster).await
    });
}

/// Delays some inserts before they lock their row, so that the copy wins, and some afterwards, so that it waits.
const STRAGGLERS: &str = "
    CREATE SEQUENCE calls;
    GRANT USAGE ON SEQUENCE calls TO PUBLIC;
    CREATE FUNCTION straggle() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('calls') % 41 = 0 THEN PERFORM pg_sleep(1); END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER early BEFORE INSERT ON wal FOR EACH ROW EXECUTE FUNCTION straggle();
    CREATE TRIGGER late AFTER INSERT ON wal FOR EACH ROW EXECUTE FUNCTION straggle();
";

#[test]
fn copies_of_slow_statements_lose_and_repeat_nothing() {
    run(async {
        let database = Postgres::start().await?;
        let cluster = cluster!().nodes(1).slow_eviction().each(database.as_wal_store("wal")).start().await?;
        let (node, load) = (cluster.node(1), start_load(&cluster).await?);
        database.sql(STRAGGLERS).await?;
        eventually("hedged writes", || async {
            let hedges = node.admin().metric("headwater_wal_store_hedged_requests_total").await?;
            ensure!(hedges >= 4.0, "{hedges}");
            Ok(())
        })
        .await?;
        // The recovery races with the copies that are still running in the database.
        node.restart_hard().await?;
        load.progress(30).await?;
        load.verify(&cluster).await
    });
}

#[test]
fn a_rolling_move_from_a_bucket_to_a_database_and_back_loses_nothing() {
    run(async {
        let database = Postgres::start().await?;
        let builder = cluster!().store(Store::S3).slow_eviction().env("PGPASSWORD", postgres::PASSWORD);
        let cluster = builder.start().await?;
        let load = start_load(&cluster).await?;
        for target in [Some(database.url("wal")), None] {
            for node in cluster.nodes() {
                if node.id() == 2 {
                    node.kill().await?;
                } else {
                    ensure!(node.terminate().await? == Ended::Code(0));
                }
                node.configure(|settings| {
                    settings.env.remove(VARIABLE);
                    settings.env.extend(target.clone().map(|url| (VARIABLE.to_owned(), url)));
                });
                node.start().await?;
                load.progress(10).await?;
            }
            for command in ["nodes", "cluster"] {
                eventually("the status", || async {
                    let output = cluster.node(1).command(&[command]).await?;
                    ensure!(output.contains(&database.url("wal")) == target.is_some(), "{output}");
                    Ok(())
                })
                .await?;
            }
        }
        database.stop().await?;
        load.progress(10).await?;
        eventually("a healthy cluster", || cluster.node(1).command(&["doctor"])).await?;
        load.verify(&cluster).await
    });
}

#[test]
fn a_node_exits_if_its_database_goes_back_in_time() {
    for is_separate in [true, false] {
        run(async {
            let database = Postgres::start().await?;
            let builder = cluster!().nodes(1).slow_eviction();
            let builder = match is_separate {
                true => builder.each(database.as_wal_store("wal")),
                false => builder.each(database.as_store("main")),
            };
            let cluster = builder.start().await?;
            let (node, mut lines) = (cluster.node(1), Lines::default());
            let first = owned_by(&cluster, 1, "/s").await?;
            let replica = database.copy().await?;
            lines.append(cluster.client(), node.url("/s")).await?;
            database.replace_with(&replica).await?;
            ensure!(node.wait_exit(WAIT_TIMEOUT).await? == Ended::Code(1));
            ensure!(node.log().contains("headwater restore"), "{}", node.last_lines(10));
            if is_separate {
                node.start().await?;
                lines.verify(&cluster, "/s", &first).await?;
            }
            Ok(())
        });
    }
}

#[test]
fn a_switchover_loses_nothing_and_ends_no_session() {
    // The old primary stays up. It is made read-only, or its commits wait forever for the promoted standby.
    for (is_read_only, lists_hosts) in [(true, false), (false, false), (false, true)] {
        run(async {
            let primary = Postgres::start().await?;
            let (standby, proxy) = (primary.synchronous_standby().await?, primary.proxy().await?);
            let url = match lists_hosts {
                true => format!(
                    "postgres://headwater@127.0.0.1:{},127.0.0.1:{}/headwater?target_session_attrs=read-write",
                    standby.port(),
                    primary.port()
                ),
                false => postgres::url_at(proxy.port(), "wal"),
            };
            let builder = cluster!().nodes(1).slow_eviction().each(primary.as_wal_store("wal"));
            let cluster = builder.env(VARIABLE, &url).start().await?;
            let (node, load) = (cluster.node(1), start_load(&cluster).await?);
            let session = epoch(&cluster, 1, 1).await?;

            if is_read_only {
                primary.set("default_transaction_read_only", "on").await?;
            }
            standby.promote().await?;
            proxy.retarget(standby.port());
            load.progress(30).await?;
            // The node checks for lost groups every second. That must not go to the old primary.
            let stale = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'headwater' \
                AND query_start > now() - interval '2 seconds'";
            eventually("the old primary to be idle", || async {
                ensure!(primary.sql(stale).await? == "0");
                Ok(())
            })
            .await?;
            ensure!(epoch(&cluster, 1, 1).await? == session, "{}", node.last_lines(10));
            ensure!(node.log().contains("has failed over"), "{}", node.last_lines(10));
            load.verify(&cluster).await
        });
    }
}

#[test]
fn a_wrong_password_is_not_retried() {
    run(async {
        let database = Postgres::start().await?;
        let builder = cluster!().nodes(1).each(database.as_wal_store("wal")).env("PGPASSWORD", "wrong");
        let cluster = builder.prepare().await?;
        let node = cluster.node(1);
        node.spawn()?;
        ensure!(node.wait_exit(WAIT_TIMEOUT).await? == Ended::Code(1));
        let log = node.log();
        ensure!(log.contains("password authentication failed") && !log.contains("retrying"), "{log}");
        Ok(())
    });
}

#[test]
fn offsets_that_a_failover_has_lost_name_no_other_data() {
    for is_lossy in [true, false] {
        run(async {
            let primary = Postgres::start().await?;
            let (replica, proxy) = (primary.synchronous_standby().await?, primary.proxy().await?);
            let builder = cluster!().arg("--evict-after", "3s").each(primary.as_wal_store("wal"));
            let cluster = builder.env(VARIABLE, &postgres::url_at(proxy.port(), "wal")).start().await?;
            let (node, owner, client) = (cluster.node(1), cluster.node(3), cluster.client());
            let append = async |text: &'static str| {
                let response = client.append(node.url("/s"), text).await?;
                anyhow::Ok(response.next_offset().context("no offset")?.to_owned())
            };
            let read =
                async |offset: &str| client.get(node.url(&format!("/s?offset={offset}"))).follow().await;
            owned_by(&cluster, 3, "/s").await?;
            let kept = append("kept;").await?;
            eventually("the node to record its server", || async {
                ensure!(owner.log().contains("recorded the server"), "not in the log");
                Ok(())
            })
            .await?;
            if is_lossy {
                primary.set("synchronous_standby_names", "").await?;
                replica.disconnect().await?;
            }
            let last = append("last;").await?;

            owner.kill().await?;
            primary.stop().await?;
            replica.promote().await?;
            proxy.retarget(replica.port());
            wait_for_takeover(&cluster, owner).await?;
            append("other data;").await?;
            let (from_kept, from_last) = (read(&kept).await?.expect(200)?, read(&last).await?);
            // A commit between the append and the kill also saves it.
            if from_kept.text() == "last;other data;" {
                ensure!(from_last.expect(200)?.text() == "other data;");
            } else {
                ensure!(is_lossy && from_kept.text() == "other data;", "{}", from_kept.describe());
                ensure!(from_last.expect(410)?.header("headwater-earliest-offset") == Some(kept.as_str()));
            }
            let report = wait_for_problem(node, "appends_in_doubt").await?;
            ensure!(report.contains("1 stream: /s"), "{report}");
            node.command(&["stream", "/s", "--accept-loss"]).await?;
            let report = String::from_utf8(node.try_command(&["doctor"]).await?.stdout)?;
            ensure!(report.contains("node_unreachable") && !report.contains("appends_in_doubt"), "{report}");
            Ok(())
        });
    }
}
