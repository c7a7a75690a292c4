//! Nodes and commands whose only store is PostgreSQL.

use super::backup::migrate;
use anyhow::ensure;
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::postgres::{PASSWORD, PgBouncer, Postgres, url_at};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{eventually, placed_stream, reads_everywhere, run};

#[test]
fn a_cluster_behind_pgbouncer_survives_a_kill_and_a_crash_of_the_database() {
    run(async {
        let server = Postgres::start().await?;
        let pooler = PgBouncer::start(&server).await?;
        let url = url_at(pooler.port(), "main");
        let builder = headwater_harness::cluster!().env("PGPASSWORD", PASSWORD);
        let cluster = builder.each(move |settings| settings.store.clone_from(&url)).start().await?;
        let load = Load::start(&cluster, Shape::default()).await?;
        load.progress(50).await?;
        cluster.node(2).kill().await?;
        load.progress(50).await?;
        cluster.node(2).start().await?;
        server.restart().await?;
        load.progress(50).await?;
        load.verify(&cluster).await?;
        ensure!(cluster.nodes().iter().all(|node| !node.log().contains(PASSWORD)));
        Ok(())
    });
}

#[test]
fn an_outage_is_reported_and_an_unsafe_or_older_database_is_refused() {
    run(async {
        let server = Postgres::start().await?;
        let cluster = headwater_harness::cluster!().nodes(1).each(server.as_store("main")).start().await?;
        let (node, older) = (cluster.node(1), server.copy().await?);
        placed_stream(&cluster, node, "/s").await?;

        server.stop().await?;
        let name = format!("PostgreSQL database headwater at 127.0.0.1:{}", server.port());
        let diagnosis = eventually("the diagnosis", || async {
            let text = String::from_utf8(node.try_command(&["doctor"]).await?.stdout)?;
            ensure!(text.contains("store_failing") && text.contains(&name), "{text}");
            Ok(())
        });
        let append = async {
            let request = cluster.client().post(node.url("/s")).content_type("application/octet-stream");
            request.body("unknown\n").send().await?.expect(503)
        };
        tokio::try_join!(diagnosis, append)?;
        server.restart().await?;
        eventually("an append", || cluster.client().append(node.url("/s"), "last\n")).await?;
        node.terminate().await?;

        let expect_refusal = async |cause: &str| {
            node.spawn()?;
            let (ended, log) = (node.wait_exit(WAIT_TIMEOUT).await?, node.log_since_start());
            ensure!(ended == Ended::Code(1) && log.contains(cause), "{ended:?}: {log}");
            Ok(())
        };
        server.set("fsync", "off").await?;
        expect_refusal("fsync is off").await?;
        server.replace_with(&older).await?;
        expect_refusal("older").await?;
        ensure!(!node.log().contains(PASSWORD));
        Ok(())
    });
}

#[test]
fn a_cluster_moves_between_tables_of_one_database_and_to_a_directory() {
    run(async {
        let server = Postgres::start().await?;
        let builder = || headwater_harness::cluster!().nodes(1).slow_eviction();
        let first = builder().each(server.as_store("first")).start().await?;
        let (second, last) =
            (builder().each(server.as_store("second")).prepare().await?, builder().prepare().await?);
        for stream in ["/a", "/b"] {
            placed_stream(&first, first.node(1), stream).await?;
        }
        migrate(&first, &second, &server.environment()).await?;
        first.client().append(second.url(1, "/a"), "in the second\n").await?;
        migrate(&second, &last, &server.environment()).await?;
        reads_everywhere(&last, "/a", b"first of /a\nin the second\n").await
    });
}
