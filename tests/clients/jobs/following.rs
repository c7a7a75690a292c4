//! `tail --wait` and `tail --exit-status`.

use super::{Process, headwater, one_node};
use headwater_harness::run;

#[test]
fn tail_waits_for_a_stream_and_misses_nothing() {
    run(async {
        let cluster = one_node().await?;
        headwater(&cluster, "tail /log", 1).await?;
        let mut readers = Vec::new();
        for flags in ["", "--offset now", "-n 1"] {
            let reader = Process::start(&cluster, &format!("tail /log --wait {flags}"))?;
            reader.prints("waiting for").await?;
            readers.push(reader);
        }
        let create = cluster.client().put(cluster.url(1, "/log")).content_type("text/plain");
        create.header("stream-closed", "true").body("one\ntwo\n").send().await?.expect(201)?;
        readers.push(Process::start(&cluster, "tail /log --wait")?);
        for mut reader in readers {
            reader.exits(0).await?;
            assert_eq!(reader.stdout(), "one\ntwo\n");
        }
        assert_eq!(headwater(&cluster, "tail /log --wait -n 1", 0).await?.stdout(), "two\n");
        assert_eq!(headwater(&cluster, "tail /log", 0).await?.stdout(), "");
        Ok(())
    });
}

#[test]
fn the_exit_status_of_tail_tells_the_ending_only_on_request() {
    run(async {
        let cluster = one_node().await?;
        headwater(&cluster, "create /abandoned --close-after 1", 0).await?;
        for (name, flags) in
            [("completed", ""), ("failed", "--reason failed"), ("stopped", "--reason stopped")]
        {
            headwater(&cluster, &format!("create {name}"), 0).await?;
            headwater(&cluster, &format!("close {name} {flags}"), 0).await?;
        }
        for (name, status) in [("completed", 0), ("failed", 3), ("stopped", 4), ("abandoned", 5)] {
            headwater(&cluster, &format!("tail {name} --exit-status"), status).await?;
            headwater(&cluster, &format!("tail {name}"), 0).await?;
        }
        let script = r#"{ "$HW" tail /never --wait --exit-status; echo "status $?" >&2; } | true"#;
        Process::shell(&cluster, script)?.prints("status 141").await
    });
}
