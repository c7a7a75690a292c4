//! A request for a finished, released stream does not keep it open for the usual idle time.

use crate::harness::{CLIENT_PORT, Cluster, Reader, next, sleep_ms, until, url};
use crate::scenarios::endings::{CLOSE_AFTER, as_producer, close, head, post, put, renewal};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::sse::Events;
use headwater_node_server::config::Routing;
use std::time::Duration;

/// The time after which a finished stream is committed and released.
const RELEASE_MS: u64 = 13_000;

#[derive(Clone, Copy, Debug)]
enum Visit {
    Head,
    CatchUp,
    CatchUpWithTtl,
    Tail,
    LongPoll,
    LongPollAtEnd,
    Sse,
    Append,
    ProducerRetry,
    Close,
    Put,
    Renewal,
    Fork,
    Trim,
}

const VISITS: [Visit; 14] = [
    Visit::Head,
    Visit::CatchUp,
    Visit::CatchUpWithTtl,
    Visit::Tail,
    Visit::LongPoll,
    Visit::LongPollAtEnd,
    Visit::Sse,
    Visit::Append,
    Visit::ProducerRetry,
    Visit::Close,
    Visit::Put,
    Visit::Renewal,
    Visit::Fork,
    Visit::Trim,
];

impl Visit {
    /// Each kind of request has a stream of its own.
    fn stream(self) -> String {
        format!("/{self:?}")
    }

    async fn finish_stream(self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client();
        let stream = self.stream();
        let mut create = put(&client, 1, &stream);
        if matches!(self, Visit::CatchUpWithTtl) {
            create = create.header("stream-ttl", "600");
        }
        create.create().await?;
        as_producer(post(&client, 1, &stream, "token\n")).follow().await?.expect(200)?;
        close(&client, 1, &stream).follow().await?.expect(204).map(drop)
    }

    async fn send(self, cluster: &Cluster, node: u64) -> Result<()> {
        let client = cluster.client();
        let stream = self.stream();
        let base = url(node, &stream);
        let (request, status) = match self {
            Visit::Head => (client.head(base), 200),
            Visit::CatchUp | Visit::CatchUpWithTtl => (client.get(base), 200),
            Visit::Tail => (client.get(base + "?offset=-1&tail=1"), 200),
            Visit::LongPoll => (client.get(base + "?offset=-1&live=long-poll"), 200),
            Visit::LongPollAtEnd => (client.get(base + "?offset=now&live=long-poll"), 204),
            Visit::Sse => return read_events(cluster, node, &stream).await,
            Visit::Append => (post(&client, node, &stream, "x"), 409),
            Visit::ProducerRetry => (as_producer(post(&client, node, &stream, "token\n")), 204),
            Visit::Close => (close(&client, node, &stream), 204),
            Visit::Put => (put(&client, node, &stream).header("stream-closed", "true"), 200),
            Visit::Renewal => (renewal(&client, node, &stream), 409),
            Visit::Fork => (put(&client, node, "/forked").header("stream-forked-from", &stream), 201),
            Visit::Trim => {
                let headers = head(cluster, node, &stream).await?;
                let tail = headers.next_offset().context("no offset")?;
                (client.post(format!("{base}/__ds/trim?before={tail}")), 204)
            }
        };
        request.follow().await?.expect(status).map(drop)
    }
}

async fn read_events(cluster: &Cluster, node: u64, stream: &str) -> Result<()> {
    let socket = cluster.socket(node, CLIENT_PORT).await?;
    let mut events = Events::over(socket, &format!("{stream}?offset=-1&live=sse")).await?;
    events.until(|control| control["streamClosed"] == true).await.map(drop)
}

fn open_count(cluster: &Cluster) -> u64 {
    cluster.parts(cluster.running()[0]).metadata.view().totals().opened
}

fn open_streams(cluster: &Cluster) -> Vec<String> {
    let streams = VISITS.into_iter().map(Visit::stream);
    streams.filter(|stream| cluster.owner(cluster.running()[0], stream).is_some()).collect()
}

async fn finish_streams(cluster: &Cluster) -> Result<()> {
    for visit in VISITS {
        visit.finish_stream(cluster).await?;
    }
    Ok(())
}

async fn visit_streams(cluster: &Cluster, node: u64) -> Result<()> {
    for visit in VISITS {
        visit.send(cluster, node).await.with_context(|| format!("{visit:?}"))?;
    }
    Ok(())
}

#[test]
fn no_request_keeps_a_finished_stream_open() {
    for loses_owner in [false, true] {
        scenario(async |cluster| {
            cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
            finish_streams(cluster).await?;
            let owner = cluster.agreed_owner(&Visit::Append.stream()).await?;
            if loses_owner {
                cluster.kill(owner);
            }
            sleep_ms(RELEASE_MS).await;
            ensure!(open_count(cluster) == 0, "not released: {:?}", open_streams(cluster));
            visit_streams(cluster, next(owner)).await?;
            sleep_ms(RELEASE_MS).await;
            ensure!(open_count(cluster) == 0, "not released again: {:?}", open_streams(cluster));
            Ok(())
        });
    }
}

#[test]
fn streams_that_were_abandoned_or_created_closed_do_not_stay_open() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        put(&client, 1, "/abandoned").header(CLOSE_AFTER, "1").create().await?;
        put(&client, 1, "/created").header("stream-closed", "true").body("token").create().await?;
        for _ in 0..2 {
            for stream in ["/abandoned", "/created"] {
                Reader::start(cluster, &[1], stream).ending().await?;
                post(&client, 1, stream, "x").send().await?.expect(409)?;
            }
            sleep_ms(RELEASE_MS).await;
            assert_eq!(open_count(cluster), 0);
        }
        Ok(())
    });
}

#[test]
fn an_explicit_idle_timeout_holds_for_a_finished_stream_that_is_opened_again() {
    scenario(async |cluster| {
        cluster.configure(|config| config.storage.idle_close = Duration::from_secs(25));
        cluster.start(1).await;
        finish_streams(cluster).await?;
        sleep_ms(20_000).await;
        assert_eq!(open_streams(cluster).len(), VISITS.len());
        until(|| open_count(cluster) == 0).await;

        visit_streams(cluster, 1).await?;
        let opened = open_streams(cluster);
        // Only the owner has the state of producers.
        ensure!(opened.contains(&Visit::ProducerRetry.stream()), "{opened:?}");
        sleep_ms(20_000).await;
        assert_eq!(open_streams(cluster), opened);
        sleep_ms(RELEASE_MS).await;
        assert_eq!(open_count(cluster), 0);
        Ok(())
    });
}
