//! What the other roles of a database can do with a store.

use anyhow::{Context, Result, ensure};
use headwater_harness::postgres::{PASSWORD, Postgres};
use headwater_harness::{Node, eventually, placed_stream, run};
use headwater_node_env::Env;
use headwater_node_store::Store;
use object_store::path::Path;

/// The number of roles and tables for which a privilege is left.
const PRIVILEGES: &str = "SELECT count(*) FROM unnest(ARRAY['anon', 'web \"app\"']) AS role, \
    unnest(ARRAY['main', 'wal']) AS name WHERE has_any_column_privilege(role, name, 'SELECT') \
    OR has_table_privilege(role, name, 'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')";

/// Waits until `doctor` reports this many shared stores, and returns its output.
async fn wait_for_shared_stores(node: &Node, expected: usize) -> Result<String> {
    eventually("the diagnosis", || async {
        let report = node.command(&["doctor"]).await?;
        ensure!(report.matches("store_shared").count() == expected, "{report}");
        Ok(report)
    })
    .await
}

#[test]
fn new_tables_are_private_and_doctor_names_shared_ones() {
    run(async {
        let server = Postgres::start().await?;
        let defaults = r#"CREATE ROLE anon; CREATE ROLE "web ""app""";
            ALTER DEFAULT PRIVILEGES FOR ROLE headwater GRANT SELECT ON TABLES TO PUBLIC;
            ALTER DEFAULT PRIVILEGES FOR ROLE headwater IN SCHEMA public
                GRANT ALL ON TABLES TO anon, "web ""app""" WITH GRANT OPTION"#;
        server.sql(defaults).await?;

        let builder = headwater_harness::cluster!().nodes(1).each(server.as_store("main"));
        let cluster = builder.each(server.as_wal_store("wal")).start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/s").await?;
        ensure!(server.sql(PRIVILEGES).await? == "0");
        wait_for_shared_stores(node, 0).await?;

        server
            .sql(r#"GRANT ALL ON main TO anon, "web ""app"""; GRANT SELECT (contents) ON wal TO PUBLIC"#)
            .await?;
        let report = wait_for_shared_stores(node, 2).await?;
        ensure!(report.contains("wal_store_shared") && report.contains("shared with PUBLIC"), "{report}");
        for remedy in report.split('`').filter(|quoted| quoted.starts_with("REVOKE")) {
            server.sql(&format!("SET ROLE headwater; {remedy}")).await?;
        }
        ensure!(server.sql(PRIVILEGES).await? == "0", "{report}");
        wait_for_shared_stores(node, 0).await?;
        cluster.client().append(node.url("/s"), "more\n").await?;
        Ok(())
    });
}

#[test]
fn another_role_never_sees_an_empty_store() {
    run(async {
        let server = Postgres::start().await?;
        let open = |role: &str| {
            let url = server.url("t").replace("//headwater@", &format!("//{role}@"));
            Store::open_with(&url, Env::real(), server.environment())
        };
        let key = Path::from("cluster");
        let read_as_other = async || open("other")?.read_object(&key).await;
        let expect_error = async |cause: &str| {
            let error = read_as_other().await.err().context("the read succeeded")?.to_string();
            ensure!(error.contains(cause) && error.contains("member"), "{error}");
            Ok(())
        };

        server.sql(&format!("CREATE USER other PASSWORD '{PASSWORD}'")).await?;
        server.sql("ALTER DEFAULT PRIVILEGES FOR ROLE headwater GRANT ALL ON TABLES TO other").await?;
        open("headwater")?.claim_cluster(7).await?;
        expect_error("permission denied").await?;

        server.sql("GRANT ALL ON t TO other; ALTER TABLE t ENABLE ROW LEVEL SECURITY").await?;
        expect_error("row-level security").await?;

        server.sql("GRANT headwater TO other").await?;
        ensure!(read_as_other().await?.is_some());
        Ok(())
    });
}
