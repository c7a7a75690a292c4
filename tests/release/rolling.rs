//! Rolls three processes of the released binary to the current build under load: `tests/run long upgrade`.

use crate::chats;
use crate::fixtures::previous_binary;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::sse::Events;
use headwater_harness::tools::release_binary;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, Node, eventually, placed_stream, reads_everywhere, run, transfer};
use headwater_node_metadata::version::LATEST;
use serde_json::{Value, json};
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

const SNAPSHOT_EVERY: u64 = 40;

#[derive(Clone, Copy, PartialEq)]
enum Build {
    Previous,
    Current,
}

struct Rollout {
    cluster: Cluster,
    load: Load,
    previous: PathBuf,
    /// The newest cluster version of the previous build, at which the cluster starts.
    version: u32,
    /// Number of completed steps. Each keeps one new stream and deletes another.
    steps: Cell<u32>,
}

impl Rollout {
    async fn new(wal_form: &str) -> Result<Rollout> {
        let previous = previous_binary()?;
        let binary = previous.clone();
        let cluster = headwater_harness::cluster!()
            .each(move |settings| settings.binary = Some(binary.clone()))
            .arg("--wal-form", wal_form)
            .arg("--snapshot-every", &SNAPSHOT_EVERY.to_string())
            .start()
            .await?;
        chats::write(&cluster).await?;
        let shape = Shape { streams: 6, pause: Duration::from_millis(50), ..Shape::default() };
        let load = Load::start(&cluster, shape).await?;
        let status = cluster.node(1).admin().cluster().await?;
        let version = u32::try_from(status["cluster_version"].as_u64().context("no cluster version")?)?;
        Ok(Rollout { cluster, load, previous, version, steps: Cell::new(0) })
    }

    fn install(&self, node: &Node, build: Build) {
        node.configure(|settings| {
            settings.binary =
                if build == Build::Previous { Some(self.previous.clone()) } else { release_binary() };
        });
    }

    /// Starts a node, changes the metadata through it and compares the replicas.
    async fn start(&self, node: &Node, build: Build) -> Result<()> {
        self.install(node, build);
        node.start().await?;
        let step = self.steps.replace(self.steps.get() + 1);
        for kind in ["kept", "deleted"] {
            placed_stream(&self.cluster, node, &format!("/{kind}/{step}")).await?;
        }
        self.cluster.client().delete(node.url(&format!("/deleted/{step}"))).follow().await?.expect(204)?;
        self.load.progress(200).await?;
        self.check_replicas().await
    }

    async fn stop(&self, node: &Node) -> Result<()> {
        self.check_replicas().await?;
        assert_eq!(node.terminate().await?, Ended::Code(0), "node {}", node.id());
        self.load.progress(50).await
    }

    async fn restart(&self, node: &Node, build: Build) -> Result<()> {
        self.stop(node).await?;
        self.start(node, build).await
    }

    /// Nodes repair differences, so equal digests alone prove too little.
    async fn check_replicas(&self) -> Result<()> {
        self.cluster.same_state().await?;
        for node in self.cluster.running() {
            let differences = node.admin().metric("headwater_raft_state_differences_total").await?;
            ensure!(differences == 0.0, "node {} found {differences} digest differences", node.id());
        }
        Ok(())
    }

    async fn leader(&self) -> Result<&Node> {
        eventually("a running leader", || async {
            let id = self.cluster.leader().await?;
            self.cluster.running().find(|node| node.id() == id).context("the leader is down")
        })
        .await
    }

    /// Leaves the cluster with one node on the previous build, and returns that node.
    async fn upgrade_and_roll_back(&self) -> Result<&Node> {
        let last = self.leader().await?;
        ensure!(last.command(&["cluster"]).await?.contains("voters    1,2,3"));
        assert_eq!(upgrade_status(last).await?["latest_version"], self.version);
        expect_too_old(last).await?;

        for node in self.cluster.nodes().iter().filter(|node| node.id() != last.id()) {
            self.stop(node).await?;
            compact_log(self.leader().await?).await?;
            self.start(node, Build::Current).await?;
            expect_installed_snapshot(node).await?;
            self.expect_not_upgraded(node, last, json!(self.version)).await?;
        }

        // The current build takes the lead, recovers the release's WAL and sends it a snapshot.
        last.kill().await?;
        let leader = self.leader().await?;
        eventually("the killed node's streams to be recovered", || async {
            let status = leader.admin().cluster().await?;
            ensure!(status["nodes"] == 2 && status["recoveries"] == json!([]), "{status}");
            Ok(())
        })
        .await?;
        self.expect_not_upgraded(leader, last, Value::Null).await?;
        compact_log(leader).await?;
        self.start(last, Build::Previous).await?;
        expect_installed_snapshot(last).await?;

        // The release starts from the snapshot, log and WAL of a crashed leader of the current build.
        leader.kill().await?;
        self.start(leader, Build::Previous).await?;
        self.restart(last, Build::Current).await?;
        self.expect_not_upgraded(last, leader, json!(self.version)).await?;
        Ok(leader)
    }

    /// Finalizing must leave the version unchanged, and name `blocker` if there is a newer one.
    async fn expect_not_upgraded(&self, through: &Node, blocker: &Node, max_version: Value) -> Result<()> {
        let finalize = ["upgrade", "finalize"];
        if self.version < LATEST {
            expect_failure(through, &finalize, &format!("node {}", blocker.id())).await?;
        } else {
            through.command(&finalize).await?;
        }
        if !max_version.is_null() {
            let version =
                async |node: &Node| anyhow::Ok(through.admin().node(node.id()).await?["version"].take());
            assert_eq!(version(through).await?, env!("CARGO_PKG_VERSION"));
            let previous = version(blocker).await?;
            ensure!(previous.as_str().is_some_and(|it| it != env!("CARGO_PKG_VERSION")), "{previous}");
        }
        let status = upgrade_status(through).await?;
        let listed = &status["nodes"][blocker.id() as usize - 1];
        ensure!(listed["id"] == blocker.id() && listed["max_version"] == max_version, "{status}");
        ensure!(status["cluster_version"] == self.version, "{status}");
        Ok(())
    }

    async fn finalize(&self) -> Result<()> {
        let follower = self.cluster.other_than(self.leader().await?.id())?;
        follower.command(&["upgrade", "finalize"]).await?;
        self.load.progress(200).await?;
        for node in self.cluster.nodes() {
            assert_eq!(upgrade_status(node).await?["cluster_version"], LATEST, "node {}", node.id());
        }
        self.check_replicas().await
    }

    /// After finalizing, the previous build may rejoin only if the cluster version is still one of its own.
    async fn try_previous_build(&self, node: &Node) -> Result<()> {
        for wipe in [false, true] {
            self.stop(node).await?;
            if wipe {
                node.wipe()?;
            }
            if self.version == LATEST {
                self.start(node, Build::Previous).await?;
                self.restart(node, Build::Current).await?;
                continue;
            }
            self.install(node, Build::Previous);
            node.spawn()?;
            // Longer than a node tries to join.
            assert_eq!(node.wait_exit(2 * WAIT_TIMEOUT).await?, Ended::Code(1));
            let error = node.last_lines(1);
            println!("the release exits with: {error}");
            ensure!(error.contains(&format!("version {LATEST}")), "{error}");
            self.start(node, Build::Current).await?;
        }
        Ok(())
    }

    async fn verify(self) -> Result<()> {
        let Rollout { cluster, load, steps, .. } = self;
        load.verify(&cluster).await?;
        chats::verify(&cluster).await?;
        for stream in (0..steps.get()).map(|step| format!("/kept/{step}")) {
            reads_everywhere(&cluster, &stream, format!("first of {stream}\n").as_bytes()).await?;
        }
        let deleted = cluster.node(1).admin().streams("/deleted/").await?;
        ensure!(deleted.is_empty(), "deleted streams exist: {deleted:?}");
        Ok(())
    }
}

/// Writes entries until the leader has purged the part of its log that a stopped node needs.
async fn compact_log(leader: &Node) -> Result<()> {
    let admin = leader.admin();
    // A leader retains the entries of a member that responded recently for ten snapshots. After that, it
    // still postpones a purge while it is trying to send them.
    for (metric, more) in [("snapshots_built", 12.0), ("log_purges", 1.0)] {
        let metric = format!("headwater_raft_{metric}_total");
        let goal = admin.metric(&metric).await? + more;
        while admin.metric(&metric).await? < goal {
            for round in 0..SNAPSHOT_EVERY / 4 {
                admin.set_node(leader.id(), &json!({ "labels": { "round": round.to_string() } })).await?;
            }
        }
    }
    Ok(())
}

async fn expect_installed_snapshot(node: &Node) -> Result<()> {
    let installed = node.admin().metric("headwater_raft_snapshots_installed_total").await?;
    // A node with another policy engine may fetch a snapshot before the leader sends one.
    let fetched = node.admin().metric("headwater_raft_states_taken_total").await?;
    ensure!(installed + fetched > 0.0, "node {} caught up without a snapshot", node.id());
    Ok(())
}

async fn upgrade_status(node: &Node) -> Result<Value> {
    Ok(node.command(&["upgrade", "status", "--json"]).await?.parse()?)
}

async fn expect_failure(node: &Node, args: &[&str], message: &str) -> Result<()> {
    let output = node.try_command(args).await?;
    let error = String::from_utf8(output.stderr)?;
    print!("{error}");
    ensure!(
        output.status.code() == Some(1) && error.contains(message),
        "{args:?}: {}: {error}",
        output.status
    );
    Ok(())
}

async fn roll(wal_form: &str) -> Result<()> {
    let rollout = Rollout::new(wal_form).await?;
    rollout.load.progress(200).await?;
    let rolled_back = rollout.upgrade_and_roll_back().await?;
    rollout.restart(rolled_back, Build::Current).await?;
    rollout.finalize().await?;
    rollout.try_previous_build(rollout.cluster.node(3)).await?;
    rollout.verify().await
}

#[test]
#[ignore = "long"]
fn upgrades_a_cluster_with_file_wals() {
    run(roll("files"));
}

#[test]
#[ignore = "long"]
fn upgrades_a_cluster_with_object_wals() {
    run(roll("objects"));
}

/// One SSE response for each stream, on one node.
struct Readers {
    node: u64,
    responses: Vec<Events>,
}

impl Readers {
    const STREAMS: [&str; 3] = ["/followed/a", "/followed/b", "/followed/c"];

    async fn connect(node: &Node) -> Result<Readers> {
        let mut responses = Vec::new();
        for stream in Readers::STREAMS {
            let mut events = Events::open(&node.base(), &format!("{stream}?offset=now&live=sse")).await?;
            events.up_to_date().await?;
            responses.push(events);
        }
        Ok(Readers { node: node.id(), responses })
    }

    /// Fails unless the next data of the stream at `index` is exactly `token`, on the same response.
    async fn expect(&mut self, index: usize, token: &str) -> Result<()> {
        let mut received = Vec::new();
        while received.len() < token.len() {
            for data in self.responses[index].up_to_date().await?.data {
                received.extend(BASE64_STANDARD.decode(data)?);
            }
        }
        ensure!(received == token.as_bytes(), "node {} sent {received:?} for {token:?}", self.node);
        Ok(())
    }
}

async fn deliver(cluster: &Cluster, readers: &mut [Readers], label: &str) -> Result<()> {
    let entry = cluster.node(readers[0].node);
    for number in 0..10 {
        for (index, stream) in Readers::STREAMS.into_iter().enumerate() {
            let token = format!("{label}: {stream} {number}");
            cluster.client().append(entry.url(stream), token.clone()).await?;
            for reader in readers.iter_mut() {
                reader.expect(index, &token).await?;
            }
        }
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn readers_stay_connected_while_the_other_nodes_are_upgraded() {
    run(async {
        let previous = previous_binary()?;
        let cluster = headwater_harness::cluster!()
            .each(move |settings| settings.binary = Some(previous.clone()))
            .arg("--routing", "forward")
            .arg("--sse-life", "1h")
            .start()
            .await?;
        let mut readers = Vec::new();
        for stream in Readers::STREAMS {
            placed_stream(&cluster, cluster.node(1), stream).await?;
        }
        for node in cluster.nodes() {
            readers.push(Readers::connect(node).await?);
        }
        deliver(&cluster, &mut readers, "before").await?;

        for node in cluster.nodes() {
            readers.retain(|readers| readers.node != node.id());
            assert_eq!(node.terminate().await?, Ended::Code(0));
            deliver(&cluster, &mut readers, "while a node is down").await?;

            node.configure(|settings| settings.binary = release_binary());
            node.start().await?;
            readers.push(Readers::connect(node).await?);
            deliver(&cluster, &mut readers, "from an earlier owner").await?;
            transfer(&cluster, Readers::STREAMS[0], node.id()).await?;
            deliver(&cluster, &mut readers, "from an upgraded owner").await?;
        }

        ensure!(cluster.node(1).admin().metric("headwater_fanout_pushes_total").await? > 0.0);
        Ok(())
    });
}

/// A node of release 0.2.0 ignores none of the newer commands, and each of them says why it failed.
async fn expect_too_old(node: &Node) -> Result<()> {
    for line in [
        "label /t/ plan=pro",
        "hold /t/",
        "retain /t/s --ttl 1h --bytes 1",
        "quota set /t/ --request-rate 1",
        "quota set /t/ --streams 1 --byte-rate 1MiB",
        "token create --prefix /t/ --allow read,manage",
        "token create --prefix / --allow admin",
    ] {
        expect_failure(node, &Vec::from_iter(line.split(' ')), "the node is too old").await?;
    }
    Ok(())
}
