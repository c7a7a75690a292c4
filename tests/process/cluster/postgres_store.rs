//! The `postgres://` store against a real server: statements, access, durability and connections.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use headwater_harness::postgres::{PASSWORD, PgBouncer, Postgres, url_at};
use headwater_harness::tls::{Authority, Identity};
use headwater_harness::{eventually, ports, run};
use headwater_node_env::Env;
use headwater_node_metadata::{NodeId, WalStore};
use headwater_node_store::{Store, StoreError, Stores};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStoreExt, PutMode};
use std::fs;
use std::sync::Arc;

const CLIENTS: &str = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'headwater'";

fn open_with(url: &str, variables: &[(&str, &str)]) -> Result<Store> {
    let variables = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    let store = Store::open_with(url, Env::real(), variables)?;
    // These tests count statements and connections.
    headwater_node_store::testing::allow_hedges(&store, false);
    Ok(store)
}

fn open(url: &str) -> Result<Store> {
    open_with(url, &[("PGPASSWORD", PASSWORD)])
}

async fn create(store: &Store, key: &str, contents: impl Into<Bytes>) -> Result<Option<Bytes>> {
    Ok(store.create_object(&Path::from(key), contents.into()).await?)
}

/// Checks that a write fails with all of these words, and without the password.
async fn expect_failure(store: &Store, words: &[&str]) -> Result<()> {
    let error =
        create(store, "refused", "x").await.err().with_context(|| format!("no error with {words:?}"))?;
    let error = error.to_string();
    ensure!(words.iter().all(|word| error.contains(word)), "expected {words:?}: {error}");
    ensure!(!error.contains(PASSWORD) && !error.contains("AWS"), "{error}");
    Ok(())
}

async fn wait_for_result(server: &Postgres, statement: &str, expected: &str) -> Result<()> {
    eventually(statement, || async {
        let found = server.sql(statement).await?;
        ensure!(found == expected, "found {found}");
        Ok(())
    })
    .await
}

async fn check_objects(store: &Store) -> Result<()> {
    store.probe().await?;
    let (path, contents) =
        (Path::from("data/large"), Bytes::from_iter((0..100_000).map(|n| (n % 251) as u8)));
    ensure!(store.read_object(&path).await?.is_none());
    ensure!(create(store, "data/large", contents.clone()).await?.is_none());
    ensure!(create(store, "data/large", contents.clone()).await?.is_none(), "a repeated create succeeds");
    ensure!(create(store, "data/large", "other").await? == Some(contents.clone()));
    ensure!(store.objects().head(&path).await?.size == 100_000);
    let get =
        |range| store.objects().get_opts(&path, GetOptions { range: Some(range), ..GetOptions::default() });
    for (range, expected) in [
        (GetRange::Bounded(1_990..50_000), 1_990..50_000),
        (GetRange::Bounded(99_999..u64::MAX >> 1), 99_999..100_000),
        (GetRange::Offset(7), 7..100_000),
        (GetRange::Suffix(10), 99_990..100_000),
        (GetRange::Suffix(u64::MAX), 0..100_000),
    ] {
        ensure!(get(range).await?.bytes().await? == contents.slice(expected.clone()), "{expected:?}");
    }
    ensure!(get(GetRange::Offset(100_000)).await.is_err());
    create(store, "empty", "").await?;
    ensure!(store.read_object(&Path::from("empty")).await? == Some(Bytes::new()));
    for address in ["first", "second"] {
        store.put_peer(NodeId(1), address).await?;
    }
    ensure!(store.peers().await? == [(NodeId(1), "second".to_owned())]);
    store.on_any_server().delete_objects(&[path.clone(), Path::from("absent")]).await?;
    ensure!(store.read_object(&path).await?.is_none());
    Ok(())
}

#[test]
fn objects_behave_alike_directly_and_through_pgbouncer() {
    run(async {
        let server = Postgres::start().await?;
        let pooler = PgBouncer::start(&server).await?;
        for url in [server.url("direct"), url_at(pooler.port(), "public.through-pooler")] {
            let stores = [open(&url)?, open(&url)?, open(&url)?];
            ensure!(stores[0].default_wal_interval().is_zero());
            ensure!(stores[0].cluster_id().await?.is_none() && stores[0].peers().await?.is_empty());
            // Without retries, so all three must cope with the race for the table.
            let key = Path::from("first");
            try_join_all(stores.iter().map(|store| store.objects().put(&key, "x".into()))).await?;
            check_objects(&stores[0]).await.with_context(|| url.clone())?;
        }
        let pooled = url_at(pooler.port(), "direct");
        expect_failure(&open_with(&pooled, &[("PGPASSWORD", "wrong")])?, &["PGPASSWORD"]).await?;
        ensure!(open(&server.url("other"))?.cluster_id().await?.is_none());
        ensure!(server.sql("SELECT to_regclass('other')").await?.is_empty(), "a read created the table");
        Ok(())
    });
}

#[test]
fn a_pinned_store_changes_nothing_on_another_server() {
    run(async {
        let server = Postgres::start().await?;
        let pooler = PgBouncer::start(&server).await?;
        let mut stores = Vec::new();
        for url in [server.url("direct"), url_at(pooler.port(), "pooled")] {
            let store = open(&url)?;
            let pinned = store.pinned().await?;
            for key in ["kept", "deleted"] {
                create(&pinned, key, "x").await?;
            }
            ensure!(create(&pinned, "kept", "y").await?.is_some(), "a conflict is no change of server");
            pinned.delete_objects(&["deleted".into(), "absent".into()]).await?;
            stores.push((store, pinned));
        }

        server.replace_with(&server.copy().await?).await?;
        let keys = ["deleted", "kept", "refused"].map(Path::from);
        for (store, pinned) in stores {
            eventually("the new server", || async { Ok(store.read_object(&keys[1]).await?) }).await?;
            expect_failure(&pinned, &["failed over"]).await?;
            for key in &keys {
                let error =
                    pinned.delete_objects(std::slice::from_ref(key)).await.err().context("deleted")?;
                ensure!(error.to_string().contains("failed over"), "{error}");
            }
            ensure!(store.missing_in_database(&keys).await? == [keys[0].clone(), keys[2].clone()]);

            let repinned = store.pinned_to_known_server().await?;
            repinned.delete_objects(&keys).await?;
            ensure!(store.missing_in_database(&keys).await? == keys);
        }
        Ok(())
    });
}

#[test]
fn listings_are_paged_and_end_at_segments() {
    run(async {
        let server = Postgres::start().await?;
        let store = open(&server.url("t"))?;
        for key in ["a", "a-b/c", "a/1-x", "a/3", "a0/b", "A/b"] {
            create(&store, key, "x").await?;
        }
        let many = "SELECT 'a/' || d || '/' || n, ''::bytea FROM generate_series(1, 2) d, generate_series(1, 1200) n";
        server.sql(&format!("INSERT INTO t {many}")).await?;
        let prefix = Path::from("a");
        let listed = store.list_objects(&prefix).await?;
        ensure!(listed.len() == 2_402 && store.list_objects(&Path::default()).await?.len() == 2_406);
        let level = store.objects().list_with_delimiter(Some(&prefix)).await?;
        ensure!(level.common_prefixes == ["a/1", "a/2"].map(Path::from), "{level:?}");
        ensure!(level.objects.iter().map(|it| it.location.as_ref()).eq(["a/1-x", "a/3"]), "{level:?}");
        store.on_any_server().delete_objects(&listed).await?;
        ensure!(server.sql("SELECT count(*) FROM t").await? == "4");
        Ok(())
    });
}

#[test]
fn access_errors_name_the_cause_and_the_remedy() {
    run(async {
        let server = Postgres::start().await?;
        server
            .sql("CREATE SCHEMA closed; CREATE TABLE orders (id int); GRANT ALL ON orders TO headwater")
            .await?;
        let url = server.url("t");
        let cases = [
            (open_with(&url, &[("PGPASSWORD", "wrong")])?, ["authentication failed", "PGPASSWORD"]),
            (open_with(&url, &[])?, ["password missing", "PGPASSFILE"]),
            (open_with(&url, &[("PGPASSFILE", "/absent/file")])?, ["/absent/file", "No such file"]),
            (open(&url.replace("/headwater?", "/absent?"))?, ["does not exist", "create the database"]),
            (open(&url_at(ports::reserve(), "t"))?, ["Connection refused", "host and port"]),
            (open(&server.url("closed.t"))?, ["permission denied", "CREATE on the schema"]),
            (open(&server.url("absent.t"))?, ["does not exist", "create the schema"]),
            (open(&server.url("orders"))?, ["does not exist", "choose another"]),
            (open(&format!("{url}&sslmode=require"))?, ["does not support TLS", "sslmode=disable"]),
        ];
        try_join_all(cases.iter().map(|(store, words)| expect_failure(store, words))).await?;

        let store = open(&url)?;
        store.claim_cluster(7).await?;
        // A new database would not bring back the WALs of a recorded store.
        let lost = WalStore { id: 1, url: url.replace("/headwater?", "/absent?") };
        let opener =
            |url: &str| Store::open_with(url, Env::real(), [("PGPASSWORD".to_owned(), PASSWORD.to_owned())]);
        let reader = Stores::from(store.clone()).with_opener(Arc::new(opener));
        let error = reader.find_wal(Some(&lost)).await.err().context("the WAL store was opened")?.to_string();
        ensure!(error.contains("does not exist") && !error.contains("create the database"), "{error}");
        ensure!(error.matches("the store failed to").count() == 1, "{error}");

        server.sql("DROP TABLE t").await?;
        expect_failure(&store, &["the table was dropped"]).await?;
        ensure!(store.cluster_id().await.is_err(), "a missing table is not a missing object");
        Ok(())
    });
}

#[test]
fn a_rotated_password_is_read_from_its_file() {
    run(async {
        let (server, directory) = (Postgres::start().await?, tempfile::tempdir()?);
        let file = directory.path().join(".pgpass");
        fs::write(&file, format!("127.0.0.1:{}:*:headwater:{PASSWORD}\n", server.port()))?;
        open_with(&server.url("t"), &[("HOME", &directory.path().to_string_lossy())])?.probe().await?;
        let store = open_with(&server.url("t"), &[("PGPASSFILE", &file.to_string_lossy())])?;
        store.probe().await?;
        server.sql("ALTER USER headwater PASSWORD 'rotated'").await?;
        server.restart().await?;
        expect_failure(&store, &["authentication failed"]).await?;
        fs::write(&file, "rotated\n")?;
        Ok(store.probe().await?)
    });
}

#[test]
fn each_sslmode_verifies_what_it_promises() {
    run(async {
        let (server, directory) = (Postgres::start().await?, tempfile::tempdir()?);
        let write = |name: &str, pem: &str| {
            let file = directory.path().join(name);
            fs::write(&file, pem).map(|()| file.display().to_string())
        };
        let authority = Authority::new("database")?;
        let (ca, other) = (write("ca", &authority.pem())?, write("other", &Authority::new("other")?.pem())?);
        let with = |query: String| open(&format!("{}&{query}", server.url("t")));

        server.enable_tls(&authority.issue_with(&["elsewhere.example"], |_| {})?).await?;
        let mut stores = Vec::new();
        for query in [String::new(), "sslmode=require".into(), format!("sslmode=verify-ca&sslrootcert={ca}")]
        {
            let store = with(query)?;
            store.claim_cluster(7).await?;
            stores.push(store);
        }
        let plain = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'headwater'";
        ensure!(server.sql(plain).await? == "t", "a connection is not encrypted");
        let refused = [
            (with(format!("sslrootcert={ca}"))?, ["not valid for name", "verify-ca"]),
            (with(format!("sslmode=require&sslrootcert={other}"))?, ["UnknownIssuer", "sslrootcert"]),
            (with("sslmode=verify-full".into())?, ["UnknownIssuer", "sslrootcert"]),
            (with(format!("sslrootcert={}", write("text", "text")?))?, ["sslrootcert", "PEM"]),
        ];
        try_join_all(refused.iter().map(|(store, words)| expect_failure(store, words))).await?;

        server.enable_tls(&authority.issue()?).await?;
        with(format!("sslmode=verify-full&sslrootcert={ca}"))?.probe().await?;

        // As `openssl req -x509` makes it.
        let (mut params, key) =
            (rcgen::CertificateParams::new(["127.0.0.1".to_owned()])?, rcgen::KeyPair::generate()?);
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        for (from, until, error) in
            [(2000, 2999, None), (2000, 2001, Some("expired")), (2998, 2999, Some("not valid yet"))]
        {
            params.not_before = rcgen::date_time_ymd(from, 1, 1);
            params.not_after = rcgen::date_time_ymd(until, 1, 1);
            let identity = Identity { cert: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
            server.enable_tls(&identity).await?;
            let store = with(format!("sslrootcert={}", write("self-signed", &identity.cert)?))?;
            match error {
                None => store.probe().await?,
                Some(error) => expect_failure(&store, &[error]).await?,
            }
        }
        Ok(())
    });
}

/// A self-signed certificate of X.509 version 1, as PostgreSQL's manual makes them with OpenSSL before 3.2.
fn version_1_identity() -> Result<Identity> {
    let der = |tag: u8, content: &[u8]| match u8::try_from(content.len()) {
        Ok(len @ 0..=127) => [&[tag, len], content].concat(),
        Ok(len) => [&[tag, 0x81, len], content].concat(),
        Err(_) => [&[tag, 0x82][..], &(content.len() as u16).to_be_bytes(), content].concat(),
    };
    let key = rcgen::KeyPair::generate()?;
    let ecdsa_with_sha256 = der(0x30, &der(6, b"\x2a\x86\x48\xce\x3d\x04\x03\x02"));
    let common_name = der(0x30, &[der(6, b"\x55\x04\x03"), der(12, b"database")].concat());
    let name = der(0x30, &der(0x31, &common_name));
    let validity = der(0x30, &[der(23, b"000101000000Z"), der(23, b"491231000000Z")].concat());
    let public_key = rcgen::PublicKeyData::subject_public_key_info(&key);
    let fields = [der(2, &[1]), ecdsa_with_sha256.clone(), name.clone(), validity, name, public_key];
    let signed = der(0x30, &fields.concat());
    let signature = der(3, &[&[0][..], &rcgen::SigningKey::sign(&key, &signed)?].concat());
    let text = BASE64_STANDARD.encode(der(0x30, &[signed, ecdsa_with_sha256, signature].concat()));
    let cert = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    Ok(Identity { cert, key: key.serialize_pem() })
}

#[test]
fn the_parameters_of_libpq_take_effect() {
    run(async {
        let (server, directory) = (Postgres::start().await?, tempfile::tempdir()?);
        let with = |query: &str| open(&format!("{}&{query}", server.url("t")));
        let port = server.port().to_string();
        let variables = [("PGHOST", "127.0.0.1"), ("PGPORT", &port), ("PGPASSWORD", PASSWORD)];
        open_with("postgresql://headwater@/headwater?connect_timeout=10", &variables)?.probe().await?;
        server.sql("CREATE SCHEMA other AUTHORIZATION headwater").await?;
        open(&format!("{}&options=-c%20search_path%3Dother", server.url("u")))?.claim_cluster(7).await?;
        ensure!(server.sql("SELECT key FROM other.u").await? == "cluster");
        expect_failure(&with("channel_binding=require")?, &["channel binding", "TLS"]).await?;

        server.enable_tls(&version_1_identity()?).await?;
        with("sslmode=prefer")?.probe().await?;
        with("sslmode=require")?.probe().await?;
        expect_failure(&with("sslmode=verify-full")?, &["version 3"]).await?;

        let authority = Authority::new("database")?;
        server.enable_tls(&authority.issue()?).await?;
        with("sslmode=require&channel_binding=require")?.probe().await?;

        server.require_client_certificates(&authority.pem()).await?;
        let client = authority.issue_with(&["client.example"], |params| {
            params.distinguished_name.push(rcgen::DnType::CommonName, "headwater");
        })?;
        let (cert, key) = (directory.path().join("cert"), directory.path().join("key"));
        fs::write(&cert, client.cert)?;
        fs::write(&key, client.key)?;
        expect_failure(&with("sslmode=require")?, &["client certificate", "sslcert"]).await?;
        let url = format!("{}&sslcert={}&sslkey={}", server.url("t"), cert.display(), key.display());
        Ok(open_with(&url, &[])?.probe().await?)
    });
}

#[test]
fn warnings_and_refused_background_work_are_reported() {
    run(async {
        let server = Postgres::start().await?;
        let (store, large) = (open(&server.url("t"))?, [Path::from("data/large")]);
        store.create_object(&large[0], vec![7; 16 << 20].into()).await?;
        ensure!(store.condition().warnings.is_empty(), "{:?}", store.condition());
        let expect = async |fragment: &str| {
            eventually(fragment, || async {
                let warnings = store.condition().warnings;
                ensure!(warnings.iter().any(|it| it.contains(fragment)), "{warnings:?}");
                Ok(())
            })
            .await
        };
        server.sql("ALTER DATABASE headwater OWNER TO admin; ALTER TABLE t OWNER TO admin").await?;
        server.sql("GRANT SELECT, INSERT, UPDATE ON t TO headwater").await?;
        ensure!(store.on_any_server().delete_objects(&large).await.is_err());
        expect("failed to delete objects: permission denied").await?;
        server.sql("GRANT DELETE ON t TO headwater").await?;
        store.on_any_server().delete_objects(&large).await?;
        expect("vacuum").await
    });
}

#[test]
fn nothing_is_written_while_commits_are_not_durable() {
    run(async {
        let server = Postgres::start().await?;
        let store = open(&server.url("t"))?;
        store.claim_cluster(7).await?;
        server.set("fsync", "off").await?;
        expect_failure(&store, &["not durable", "fsync"]).await?;
        let probed = open(&server.url("t"))?.probe().await;
        ensure!(matches!(probed, Err(StoreError::CannotFence(_))), "startup would retry: {probed:?}");
        server.set("full_page_writes", "off").await?;
        let neon = open(&format!("{}&allow_fsync_off=true", server.url("t")))?;
        neon.probe().await?;
        ensure!(neon.condition().warnings.is_empty(), "{:?}", neon.condition());
        server.set("full_page_writes", "on").await?;
        server.set("fsync", "on").await?;
        server.sql("ALTER TABLE t SET UNLOGGED").await?;
        expect_failure(&store, &["not durable", "SET LOGGED"]).await?;
        server.sql("ALTER TABLE t SET LOGGED").await?;
        ensure!(server.sql("SELECT key FROM t").await? == "cluster");

        let standby = server.standby().await?;
        let replica = open(&standby.url("t"))?;
        expect_failure(&replica, &["read-only", "primary"]).await?;
        let error = replica.cluster_id().await.err().context("a standby was read")?;
        ensure!(error.to_string().contains("primary"), "{error}");
        drop(standby);

        // The stop loses a commit that only the WAL writer would flush.
        server.set("wal_writer_delay", "10s").await?;
        server.set("synchronous_commit", "off").await?;
        for n in 0..20 {
            create(&store, &format!("wal/{n}"), "acknowledged").await?;
        }
        server.restart().await?;
        ensure!(store.list_objects(&Path::from("wal")).await?.len() == 20);
        Ok(())
    });
}

#[test]
fn a_commit_whose_connection_breaks_is_resolved_by_reading() {
    run(async {
        let server = Postgres::start().await?;
        let proxy = server.proxy().await?;
        let store = open(&url_at(proxy.port(), "t"))?;
        store.claim_cluster(7).await?;
        // Holds each commit until `gate` has a row.
        let gate = "CREATE TABLE gate (); GRANT SELECT ON gate TO headwater;
            CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.01); END LOOP; RETURN NULL;
            END $$;
            CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold()";
        server.sql(gate).await?;
        let (path, contents) = (Path::from("wal/1"), Bytes::from("once"));
        let cut = async {
            wait_for_result(&server, &format!("{CLIENTS} AND wait_event = 'PgSleep'"), "1").await?;
            proxy.reset_when_cut();
            proxy.cut_all();
            anyhow::Ok(())
        };
        let put = store.objects().put_opts(&path, contents.clone().into(), PutMode::Create.into());
        let (first, cut) = tokio::join!(put, cut);
        cut?;
        ensure!(matches!(first, Err(object_store::Error::Generic { .. })), "{first:?}");
        proxy.clear();
        server.sql("INSERT INTO gate DEFAULT VALUES").await?;
        ensure!(store.create_object(&path, contents).await?.is_none());
        ensure!(store.counters().snapshot().lost_answers == 1);
        Ok(())
    });
}

#[test]
fn a_visible_commit_does_not_count_until_it_is_replicated() {
    run(async {
        let server = Postgres::start().await?;
        let store = open(&server.url("t"))?;
        store.claim_cluster(7).await?;
        // Each of these alone would let the write succeed.
        server.sql("ALTER USER headwater SET client_min_messages = error").await?;
        server.sql("ALTER DATABASE headwater SET synchronous_commit = local").await?;
        server.set("synchronous_standby_names", "absent").await?;
        // The checkpointer applies the setting.
        server.restart().await?;
        server.sql("CHECKPOINT").await?;
        let (path, waiting) = (Path::from("wal/1"), format!("{CLIENTS} AND wait_event = 'SyncRep'"));
        let put = store.objects().put_opts(&path, "visible".into(), PutMode::Create.into());
        let cancel = async {
            wait_for_result(&server, &waiting, "1").await?;
            server
                .sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
                .await
        };
        let (first, cancelled) = tokio::join!(put, cancel);
        cancelled?;
        ensure!(first.as_ref().is_err_and(|error| error.to_string().contains("standbys")), "{first:?}");
        ensure!(store.read_object(&path).await?.is_some());

        let replicate = async {
            wait_for_result(&server, &format!("{waiting} AND query LIKE 'SELECT%'"), "1").await?;
            server.set("synchronous_standby_names", "").await
        };
        let (second, ()) = tokio::try_join!(create(&store, "wal/1", "visible"), replicate)?;
        ensure!(second.is_none());
        Ok(())
    });
}

#[test]
fn blocked_uploads_neither_delay_the_wal_nor_keep_their_connections() {
    run(async {
        let server = Postgres::start().await?;
        let store = open(&server.url("t"))?;
        store.claim_cluster(7).await?;
        let block = "CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql AS
                $$ BEGIN PERFORM pg_sleep(600); RETURN NEW; END $$;
            CREATE TRIGGER block BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.key LIKE 'data/%') EXECUTE FUNCTION block()";
        server.sql(block).await?;
        let (store, blocked) = (&store, format!("{CLIENTS} AND wait_event = 'PgSleep'"));
        let upload =
            |n| async move { store.objects().put(&Path::from(format!("data/{n}")), "x".into()).await };
        let append = async {
            wait_for_result(&server, &blocked, "4").await?;
            create(store, "wal/1", "x").await?;
            store.cluster_id().await?;
            ensure!(server.sql(&blocked).await? == "4");
            Ok(())
        };
        tokio::select! {
            uploads = join_all((0..10).map(upload)) => anyhow::bail!("{uploads:?}"),
            appended = append => appended?,
        }
        wait_for_result(&server, &blocked, "0").await?;
        ensure!(store.list_objects(&Path::from("data")).await?.is_empty());
        Ok(())
    });
}

#[test]
fn the_table_stops_growing_under_writes_and_deletes() {
    run(async {
        const ROUND_BYTES: u64 = 16 << 20;
        let server = Postgres::start().await?;
        server.set("autovacuum", "off").await?;
        let (store, contents) = (open(&server.url("t"))?, Bytes::from(vec![7; 1 << 20]));
        for round in 1..=4 {
            let keys = Vec::from_iter((0..ROUND_BYTES >> 20).map(|n| Path::from(format!("wal/{round}/{n}"))));
            for key in &keys {
                store.create_object(key, contents.clone()).await?;
            }
            store.on_any_server().delete_objects(&keys).await?;
            let vacuums = "SELECT vacuum_count FROM pg_stat_all_tables \
                WHERE relid = (SELECT reltoastrelid FROM pg_class WHERE relname = 't')";
            wait_for_result(&server, vacuums, &round.to_string()).await?;
        }
        let size: u64 = server.sql("SELECT pg_total_relation_size('t')").await?.parse()?;
        ensure!((ROUND_BYTES..3 * ROUND_BYTES).contains(&size), "{size} bytes");
        Ok(())
    });
}

#[test]
fn a_changed_search_path_never_leads_to_an_empty_store() {
    run(async {
        let server = Postgres::start().await?;
        let url = server.url("t");
        let running = open(&url)?;
        running.claim_cluster(7).await?;
        server.sql("CREATE SCHEMA other AUTHORIZATION headwater").await?;

        server.sql("ALTER ROLE headwater SET search_path = other, public").await?;
        create(&open(&url)?, "visible", "x").await?;

        server.sql("ALTER ROLE headwater SET search_path = other").await?;
        let hidden = open(&url)?;
        ensure!(hidden.cluster_id().await.is_err(), "a hidden table passes for an empty store");
        expect_failure(&hidden, &["search_path", "table=public.t"]).await?;
        ensure!(server.sql("SELECT to_regclass('other.t')").await?.is_empty());
        ensure!(open(&server.url("public.t"))?.cluster_id().await? == Some(7));

        // A URL that names the schema gets a store of its own, which a running process does not stray into.
        open(&format!("{url}&options=-c%20search_path%3Dother"))?.claim_cluster(8).await?;
        server
            .sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'headwater'")
            .await?;
        wait_for_result(&server, CLIENTS, "0").await?;
        create(&running, "later", "x").await?;
        ensure!(server.sql("SELECT key FROM public.t ORDER BY key").await? == "cluster\nlater\nvisible");
        Ok(())
    });
}

#[test]
fn another_client_of_a_pooler_cannot_redirect_statements() {
    run(async {
        let server = Postgres::start().await?;
        let pooler = PgBouncer::start(&server).await?;
        let url = url_at(pooler.port(), "t");
        let running = open(&url)?;
        running.claim_cluster(7).await?;
        server.sql("CREATE SCHEMA other AUTHORIZATION headwater").await?;
        open(&server.url("other.t"))?.claim_cluster(8).await?;

        // So far the pooler has needed one connection to the server, which keeps this setting.
        pooler.sql(&server, "SET search_path = other").await?;
        create(&running, "later", "x").await?;
        ensure!(server.sql("SELECT key FROM public.t ORDER BY key").await? == "cluster\nlater");
        let found = open(&url)?.cluster_id().await;
        ensure!(!matches!(found, Ok(None | Some(8))), "{found:?}");
        Ok(())
    });
}

#[test]
fn a_schema_can_have_any_name() {
    run(async {
        let server = Postgres::start().await?;
        let schema = r#""It's ""$$\ odd""#;
        server.sql(&format!("CREATE SCHEMA {schema} AUTHORIZATION headwater")).await?;
        server.sql(&format!("ALTER ROLE headwater SET search_path = {schema}")).await?;
        check_objects(&open(&server.url("t"))?).await
    });
}

#[test]
fn a_table_is_opened_but_not_created_in_a_database_that_the_url_omits() {
    run(async {
        let server = Postgres::start().await?;
        let url = format!("postgres://headwater@127.0.0.1:{}?table=t", server.port());
        expect_failure(&open(&url)?, &["does not name the database", "/DATABASE"]).await?;

        open(&server.url("t"))?.claim_cluster(7).await?;
        let store = open(&url)?;
        ensure!(create(&store, "key", "x").await?.is_none() && store.cluster_id().await? == Some(7));
        Ok(())
    });
}
