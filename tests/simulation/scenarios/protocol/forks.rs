//! Forks whose sources are remote, move, fail over or are deleted. Bytes and offsets are the same on every
//! node, no reference leaks, and nothing remains once all are deleted.

use super::common::{add_latency, placed_stream, start};
use crate::harness::{Cluster, NODES, next, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, Response, eventually};

const BYTES: &str = "application/octet-stream";

async fn fork(
    cluster: &Cluster,
    node: u64,
    name: &str,
    source: &str,
    headers: &[(&str, &str)],
) -> Result<Response> {
    let client = cluster.client();
    let mut create = client.put(url(node, name)).header("stream-forked-from", source);
    for (header, value) in headers {
        create = create.header(header, value);
    }
    create.follow().await
}

async fn status(cluster: &Cluster, method: &str, node: u64, stream: &str) -> Result<u16> {
    let client = cluster.client();
    let mut request = client.request(method, url(node, stream));
    if method == "POST" {
        request = request.content_type(BYTES).body("x");
    }
    Ok(request.follow().await?.status.as_u16())
}

async fn wait_for_readers(cluster: &Cluster, count: f64) -> Result<()> {
    eventually(&format!("{count} live readers"), || async {
        let live = cluster.metric_sum(&NODES, "headwater_http_live_readers").await?;
        ensure!(live == count, "there are {live}");
        Ok(())
    })
    .await
}

/// Cases: HTP-14.
#[test]
fn a_rejected_fork_holds_no_reference() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let source = "/htp14/refused";
        placed_stream(cluster, 1, source).await?;
        for (node, source, headers, status) in [
            (1, source, vec![("content-type", "text/plain")], 409),
            (2, source, vec![("stream-fork-offset", "7")], 400),
            (3, source, vec![("stream-fork-offset", "ffffffffffffffff_00000000")], 400),
            (1, source, vec![("stream-fork-offset", "-1"), ("stream-fork-sub-offset", "1000")], 400),
            (2, source, vec![("stream-fork-sub-offset", "1")], 400),
            (3, source, vec![("stream-ttl", "x")], 400),
            (1, "/htp14/none", vec![], 404),
        ] {
            let response = fork(cluster, node, "/htp14/never", source, &headers).await?;
            ensure!(response.status == status, "{headers:?}: {}", response.describe());
        }
        // No fork refers to the source, so deleting it frees its name.
        ensure!(status(cluster, "DELETE", 2, source).await? == 204);
        for node in cluster.running() {
            ensure!(
                status(cluster, "HEAD", node, source).await? == 404,
                "the source is retained for a rejected fork"
            );
        }
        ensure!(status(cluster, "DELETE", 3, source).await? == 404);
        Ok(())
    });
}

/// The fork and its source have different owners, which must not pass the request back and forth.
///
/// Cases: HTP-14.
#[test]
fn a_foreign_fork_offset_conflicts() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let (source, child, other) = ("/htp14/begun", "/htp14/begun/fork", "/htp14/begun/other");
        let owner = placed_stream(cluster, 1, source).await?;
        placed_stream(cluster, 1, other).await?;
        fork(cluster, 1, child, source, &[]).await?.expect(201)?;
        ensure!(status(cluster, "POST", 1, child).await? == 204);
        while cluster.agreed_owner(child).await? == owner {
            cluster.move_to_next_node(child).await?;
        }
        let head = cluster.client().head(url(1, other)).follow().await?;
        let foreign = head.next_offset().context("no offset")?.to_owned();
        for node in cluster.running() {
            let response = fork(cluster, node, child, source, &[("stream-fork-offset", &foreign)]).await?;
            ensure!(response.status == 409, "{}", response.describe());
        }
        Ok(())
    });
}

/// Cases: HTP-14.
#[test]
fn only_forks_read_a_deleted_source() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let (source, child) = ("/htp14/source", "/htp14/child");
        placed_stream(cluster, 1, source).await?;
        fork(cluster, 2, child, source, &[]).await?.expect(201)?;
        fork(cluster, 3, child, source, &[]).await?.expect(200)?;
        let tail = fork(cluster, 3, child, source, &[]).await?.next_offset().context("no offset")?.to_owned();
        // Changes to the source wake its own readers, but not those of the fork.
        let wait = |stream: &str, node: u64| {
            let url = url(node, &format!("{stream}?offset={tail}&live=long-poll"));
            let client = client.clone();
            tokio::spawn(async move { client.get(url).follow().await })
        };
        let (at_source, at_fork) = (wait(source, 1), wait(child, 2));
        wait_for_readers(cluster, 2.0).await?;
        ensure!(status(cluster, "POST", 3, source).await? == 204, "the source rejects an append");
        at_source.await??.expect(200)?;
        wait_for_readers(cluster, 1.0).await?;
        let at_source = {
            let head = client.head(url(1, source)).follow().await?;
            let tail = head.next_offset().context("no offset")?.to_owned();
            let url = url(2, &format!("{source}?offset={tail}&live=long-poll"));
            let client = client.clone();
            tokio::spawn(async move { client.get(url).follow().await })
        };
        wait_for_readers(cluster, 2.0).await?;
        ensure!(status(cluster, "DELETE", 2, source).await? == 204);
        let woken = at_source.await??;
        ensure!(woken.status == 410, "the waiting reader got {}", woken.describe());
        for node in cluster.running() {
            for (method, expected) in
                [("GET", 410), ("HEAD", 410), ("POST", 410), ("DELETE", 410), ("PUT", 409)]
            {
                let status = status(cluster, method, node, source).await?;
                ensure!(status == expected, "{method} at node {node}: {status}");
            }
            let again = fork(cluster, node, "/htp14/late", source, &[]).await?;
            ensure!(again.status == 409, "{}", again.describe());
        }
        ensure!(!at_fork.is_finished(), "a reader of the fork was woken by its source");
        ensure!(status(cluster, "POST", 1, child).await? == 204);
        at_fork.await??.expect(200)?;
        cluster.expect_content(child, &format!("first of {source}\nx")).await?;
        cluster.move_to_next_node(child).await?;
        cluster.expect_content(child, &format!("first of {source}\nx")).await?;
        // Deleting the last fork also removes its source.
        ensure!(status(cluster, "DELETE", 3, child).await? == 204);
        for node in cluster.running() {
            ensure!(
                status(cluster, "HEAD", node, source).await? == 404,
                "the source is retained without forks"
            );
        }
        Ok(())
    });
}

/// Cases: HTP-14.
#[test]
fn fork_chains_are_deleted_in_any_order() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        for (turn, order) in
            [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [2, 0, 4, 1, 3], [1, 3, 0, 2, 4]].iter().enumerate()
        {
            let name = |number: usize| format!("/htp14/chain/{turn}/{number}");
            placed_stream(cluster, 1 + turn as u64 % 3, &name(0)).await?;
            let mut content = format!("first of {}\n", name(0));
            for number in 1..5 {
                fork(cluster, 1 + number as u64 % 3, &name(number), &name(number - 1), &[])
                    .await?
                    .expect(201)?;
                cluster.client().append(url(1, &name(number)), number.to_string()).await?;
                content.push_str(&number.to_string());
            }
            for (done, number) in order.iter().enumerate() {
                let left: Vec<_> = order[done..].iter().collect();
                if left.contains(&&4) {
                    cluster.expect_content(&name(4), &content).await?;
                }
                ensure!(status(cluster, "DELETE", 1 + done as u64 % 3, &name(*number)).await? == 204);
                let again = status(cluster, "DELETE", 2, &name(*number)).await?;
                let needed = left.iter().any(|it| **it > *number);
                ensure!(again == if needed { 410 } else { 404 }, "{number} again, {left:?} left: {again}");
            }
            for number in 0..5 {
                ensure!(status(cluster, "PUT", 3, &name(number)).await? == 201, "{} is taken", name(number));
            }
        }
        Ok(())
    });
}

/// Cases: HTP-14.
#[test]
fn forks_start_at_an_append_boundary() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        add_latency(cluster);
        let client = cluster.client();
        let source = "/htp14/busy";
        placed_stream(cluster, 2, source).await?;
        let writers: Vec<_> = (0..4u64)
            .map(|writer| {
                let url = url(1 + writer % 3, source);
                let client = client.clone();
                tokio::spawn(async move {
                    for number in 0..60 {
                        client.append(&url, format!("{writer}:{number};")).await?;
                        // Keeps writing until the last fork has been created.
                        sleep_ms(8).await;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        for number in 0..12 {
            let name = format!("/htp14/busy/{number}");
            fork(cluster, 1 + number % 3, &name, source, &[]).await?.expect(201)?;
            if number == 6 {
                cluster.move_to_next_node(source).await?;
            }
        }
        for writer in writers {
            writer.await??;
        }
        let whole = client.read_all(&url(1, source)).await?;
        for number in 0..12 {
            let name = format!("/htp14/busy/{number}");
            let inherited = client.read_all(&url(3, &name)).await?;
            ensure!(whole.starts_with(&inherited), "{name} has bytes that its source lacks");
            ensure!(
                inherited.ends_with(b";") || inherited.ends_with(b"\n"),
                "{name} begins within an append"
            );
        }
        Ok(())
    });
}

/// The node that dies during or just after the creation of a fork.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    /// The source's owner, which creates the fork.
    Source,
    /// The leader, which the source's owner needs to register the fork.
    Leader,
    /// The fork's owner, with an append in flight.
    Fork,
}

/// A fork and the three distinct nodes that are involved in it.
struct Forked {
    client: Client,
    source: String,
    child: String,
    /// The source's owner.
    owner: u64,
    leader: u64,
    third: u64,
}

impl Forked {
    async fn new(cluster: &Cluster, source: String) -> Result<Forked> {
        let mut owner = placed_stream(cluster, 1, &source).await?;
        let leader = cluster.wait_for_leader().await;
        if owner == leader {
            owner = next(leader);
            cluster.move_stream(&source, owner).await?;
        }
        let third = NODES.into_iter().find(|id| *id != owner && *id != leader).context("no third node")?;
        Ok(Forked { client: cluster.client(), child: format!("{source}/fork"), source, owner, leader, third })
    }

    fn victim(&self, victim: Victim) -> u64 {
        match victim {
            Victim::Source => self.owner,
            Victim::Leader => self.leader,
            Victim::Fork => self.third,
        }
    }

    /// Creates the fork through a node that survives.
    async fn create(&self, victim: Victim) -> Result<Response> {
        let entry = if victim == Victim::Leader { self.third } else { self.leader };
        let create = self.client.put(url(entry, &self.child)).content_type(BYTES);
        create.header("stream-forked-from", &self.source).body("own").follow().await
    }

    async fn append(&self, seq: &str) -> Result<Response> {
        let append = self.client.post(url(self.leader, &self.child)).content_type(BYTES);
        let append = append.header("producer-id", "p").header("producer-epoch", "0");
        append.header("producer-seq", seq).body(seq.to_owned()).follow().await
    }

    /// Creates the fork, and runs `fault` once the source's owner has paused the request at `point`.
    /// Returns the result of the request.
    async fn create_paused(
        &self,
        cluster: &mut Cluster,
        victim: Victim,
        point: &str,
        fault: impl FnOnce(&mut Cluster),
    ) -> Result<Response> {
        let passed = cluster.hits(self.owner, point);
        cluster.fail_point(self.owner, point, "pause");
        let inject = async {
            until(|| cluster.hits(self.owner, point) > passed).await;
            fault(cluster);
        };
        tokio::join!(self.create(victim), inject).0
    }

    /// Kills the victim at the fail point. Returns what was appended to the fork up to then.
    async fn loses(&self, cluster: &mut Cluster, victim: Victim, point: &str) -> Result<&'static str> {
        let dying = self.victim(victim);
        match victim {
            Victim::Source => {
                let first = if point == "raft.propose.answer" {
                    // Load reports reach this point too, so arm it only just before the fork's proposal.
                    let crash = |cluster: &mut Cluster| {
                        cluster.fail_point(dying, point, "exit");
                        cluster.fail_point(dying, "create.object_put", "off");
                    };
                    self.create_paused(cluster, victim, "create.object_put", crash).await
                } else {
                    cluster.fail_point(dying, point, "exit");
                    self.create(victim).await
                };
                // The response is lost with the node, so the client does not know the outcome.
                let made = matches!(&first, Ok(response) if response.status.is_success());
                ensure!(!made, "{first:?}");
                cluster.wait_for_crash(dying).await;
                Ok("")
            }
            Victim::Leader => {
                let kill = |cluster: &mut Cluster| {
                    cluster.kill(dying);
                    cluster.fail_point(self.owner, point, "off");
                };
                // The request waits for the next leader or times out.
                let first = self.create_paused(cluster, victim, point, kill).await?;
                ensure!(matches!(first.status.as_u16(), 201 | 503), "{}", first.describe());
                Ok("")
            }
            Victim::Fork => {
                self.create(victim).await?.expect(201)?;
                self.append("0").await?.expect(200)?;
                cluster.move_stream(&self.child, self.third).await?;
                cluster.fail_point(dying, point, "exit");
                let result = self.append("1").await;
                ensure!(!matches!(&result, Ok(response) if response.status.is_success()), "{result:?}");
                cluster.wait_for_crash(dying).await;
                // After a retry the append is stored once, whether or not the node had stored it.
                eventually("the append", || async {
                    let again = self.append("1").await?;
                    ensure!(matches!(again.status.as_u16(), 200 | 204), "{}", again.describe());
                    Ok(())
                })
                .await?;
                Ok("01")
            }
        }
    }
}

/// Each node that a fork depends on dies at some point. The fork is created once or not at all, a retry creates
/// it, and its inherited data survives.
///
/// Cases: HTP-14.
#[test]
fn forks_survive_crashes_during_creation() {
    scenario(async |cluster| {
        // One node crashes several times in a row, and must still take streams.
        cluster.flags = vec!["--no-set-aside"];
        start(cluster, 3).await?;
        for (round, (victim, point)) in [
            (Victim::Source, "fork.committed"),
            (Victim::Source, "create.object_put"),
            (Victim::Source, "raft.propose.answer"),
            (Victim::Leader, "fork.committed"),
            (Victim::Leader, "create.object_put"),
            (Victim::Fork, "stream.append.submitted"),
        ]
        .into_iter()
        .enumerate()
        {
            let what = format!("{victim:?} at {point}");
            let forked = Forked::new(cluster, format!("/htp14/kill/{round}")).await?;
            let appended = forked.loses(cluster, victim, point).await.with_context(|| what.clone())?;
            let made = eventually("the fork", || async {
                let response = forked.create(victim).await?;
                ensure!(matches!(response.status.as_u16(), 200 | 201), "{}", response.describe());
                Ok(response)
            })
            .await?;
            ensure!(made.next_offset().is_some());
            cluster.restart(forked.victim(victim)).await?;
            let (source, child) = (&forked.source, &forked.child);
            let expected = format!("first of {source}\nown{appended}");
            cluster.expect_content(child, &expected).await.with_context(|| what.clone())?;
            ensure!(status(cluster, "DELETE", 2, source).await? == 204);
            cluster.expect_content(child, &expected).await.with_context(|| what.clone())?;
            ensure!(status(cluster, "DELETE", 3, child).await? == 204);
            ensure!(status(cluster, "HEAD", 1, source).await? == 404, "a reference was leaked: {what}");
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
