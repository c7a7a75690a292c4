//! The current build takes the place of a release node and receives the requests that its peers sent.

use crate::compare::differences;
use crate::fixtures::{Release, test_releases};
use crate::sandbox::{Sandbox, Server};
use crate::transcript::Replay;
use anyhow::{Context, Result, ensure};
use headwater_harness::http::Request;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, eventually};
use headwater_node_metadata::NodeId;
use headwater_node_metadata::codec::Encoding;
use headwater_node_metadata::version::from_protocol;
use http_body_util::BodyExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

test_releases!(b79ebaf6: leads_a_release_node);
test_releases!([until_7075317b, r2e83b061, b79ebaf6]: rejects_an_unsupported_rpc, follows_a_release_leader_to_the_same_state);
test_releases!(b79ebaf6: reports_the_same_classes_of_requests, pushes_the_same_frames);

/// Bodies are in hex.
#[derive(Deserialize)]
struct Exchange {
    method: String,
    path: String,
    headers: BTreeMap<String, String>,
    request: String,
    status: u16,
    response: String,
}

/// A relayed read whose response has continued with further appends.
#[derive(Deserialize)]
struct PushedRead {
    stream: String,
    /// The appends before the response began. The last one is its result.
    appended: Vec<String>,
    /// The later appends. A close has then ended the response.
    pushed: Vec<String>,
    exchange: Exchange,
    /// The response's `headwater-follow` header.
    result: Value,
}

fn unhex(text: &str) -> Result<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| Ok(u8::from_str_radix(&text[at..at + 2], 16)?)).collect()
}

/// Decodes a successful response in either protocol. Also returns the protocol.
fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<(u8, T)> {
    let (&protocol, message) = body.split_first().context("empty response")?;
    let encoding = if protocol == 1 { Encoding::Postcard } else { Encoding::MessagePack };
    Ok((protocol, encoding.decode::<Result<T, String>>(message)?.map_err(anyhow::Error::msg)?))
}

/// The part of a response that is the same in every run: all bytes, unless it contains an address, a time
/// or a position in the leader's own log. Those are decoded with the releases' layouts, spelled out here.
fn stable_part(path: &str, body: &[u8]) -> Result<String> {
    type Digest = Option<[u8; 32]>;
    type Peer = (u64, u64, u64, String);
    type Session = (u64, u64);
    type Outages = BTreeMap<Session, (Duration, bool)>;
    type StoreSample = (Option<Duration>, Duration);
    type Health = (Option<Session>, u64, Outages, Option<(u64, u64)>, u64, Option<StoreSample>, bool, bool);
    #[derive(Deserialize)]
    enum Heartbeat {
        Granted(Duration, Option<(i64, i64, u64)>, bool),
    }
    #[derive(Deserialize)]
    enum Barrier {
        Index(u64, Digest),
    }
    #[derive(Deserialize)]
    enum Proposal {
        Applied(u64, Value, Digest),
    }
    Ok(match path {
        "/hello" => {
            let (protocol, (peers, _, error)) = decode::<(Vec<Peer>, bool, Option<String>)>(body)?;
            let members: Vec<_> = peers.iter().map(|(member, node, ..)| (member, node)).collect();
            format!("{protocol} {members:?} {error:?}")
        }
        "/heartbeat" => {
            let (protocol, Heartbeat::Granted(lease, _skew, probe)) = decode(body)?;
            format!("{protocol} {lease:?} {probe}")
        }
        "/renew" => {
            let (protocol, (Heartbeat::Granted(lease, _skew, probe), age, health)) =
                decode::<(Heartbeat, Option<Duration>, Option<Health>)>(body)?;
            format!("{protocol} {lease:?} {probe} {} {}", age.is_some(), health.is_some())
        }
        "/probe" => {
            let (protocol, (session, ..)) = decode::<Health>(body)?;
            format!("{protocol} {:?}", session.map(|(node, _epoch)| node))
        }
        "/barrier" => {
            let (protocol, Barrier::Index(_index, _digest)) = decode(body)?;
            protocol.to_string()
        }
        "/propose" | "/place" => {
            let (protocol, Proposal::Applied(_index, outcomes, _digest)) = decode(body)?;
            format!("{protocol} {outcomes}")
        }
        // The sandbox refuses the connection back to the recorded address.
        "/reach" => decode::<(Option<String>, Vec<u64>)>(body)?.0.to_string(),
        "/archive" => decode::<u64>(body)?.0.to_string(),
        "/upgrade/versions" => {
            let (protocol, (min, max)) = decode::<(u32, u32)>(body)?;
            format!("{protocol} {}", (min..=max).contains(&from_protocol(protocol.into())))
        }
        "/forward/balance" => {
            type Sample = (u64, Vec<(u64, String)>);
            type Balance = (Option<(u64, Sample)>, u64, u64, Sample, Option<String>);
            Encoding::Postcard.decode::<Balance>(body).map(|_| String::new())?
        }
        "/forward/report" => {
            type Finding = (String, bool, String, String);
            type Report = (u64, Vec<Finding>, Vec<u64>, [u64; 4], Vec<u64>);
            let (.., latency_buckets) = Encoding::Postcard.decode::<Report>(body)?;
            latency_buckets.len().to_string()
        }
        // The result depends on a marker that the caller had put into the store for a moment.
        "/forward/compare-store" => {
            let (session, _result) = Encoding::Postcard.decode::<(Option<(u64, u64)>, u32)>(body)?;
            format!("{:?}", session.map(|(node, _epoch)| node))
        }
        "/forward/policy-faults" => {
            format!("{:?}", Encoding::Postcard.decode::<BTreeMap<[u8; 32], u64>>(body)?)
        }
        "/forward/version" => Encoding::Postcard.decode::<String>(body).map(|_| String::new())?,
        "/forward/erase-session" => {
            let erased = Encoding::Postcard.decode::<Result<Session, String>>(body)?;
            format!("{:?}", erased.map(|(node, _epoch)| node))
        }
        "/forward/flows" => {
            type Flow = ((u64, Option<u64>), [f32; 3], u32);
            Encoding::Postcard.decode::<Vec<Flow>>(body).map(|_| String::new())?
        }
        "/forward/traffic-history" => {
            type Counters = ([u64; 4], Vec<u64>);
            Encoding::Postcard.decode::<Vec<(Duration, Counters)>>(body).map(|_| String::new())?
        }
        "/forward/request-classes" => {
            #[derive(Debug, Deserialize)]
            #[expect(dead_code, reason = "only printed")]
            enum Verdict {
                Reject(u16, String),
                Serve,
            }
            Encoding::Postcard.decode::<ClassReport<Verdict>>(body)?.classes()
        }
        "/forward/shadow-classes" => {
            type Shadowed = ([u8; 32], ClassReport<(String, String, String)>);
            Encoding::Postcard.decode::<Shadowed>(body)?.1.classes()
        }
        _ => format!("{body:02x?}"),
    })
}

type Operation = u32;
type ClassKey = (Operation, (String, u16, Option<u64>), Option<(IpAddr, u8)>);
type RequestData = (String, String, Option<IpAddr>, BTreeMap<String, String>);
type Example = (Operation, Ownership, RequestData, Vec<String>);
type Class<V> = (ClassKey, Vec<(V, u64, u64, u64, Example, u64)>);

#[derive(Deserialize)]
#[expect(dead_code, reason = "only decoded")]
enum Ownership {
    Unregistered,
    Unplaced,
    Placed(u64),
    Opened(u64),
    Transferring(u64, u64),
    Closed(u64),
}

/// Classes of requests, with verdicts of type `V`.
#[derive(Deserialize)]
#[expect(dead_code, reason = "only decoded")]
struct ClassReport<V>(Vec<Class<V>>, Option<Duration>, u64, u64);

impl<V: Debug> ClassReport<V> {
    /// The classes in order, without their times and the ownership in their examples.
    fn classes(self) -> String {
        let mut lines = Vec::new();
        for (key, decisions) in self.0 {
            for (verdict, count, _, _, (operation, _, data, headers), _) in decisions {
                lines.push(format!("{key:?} {verdict:?} {count} {operation} {data:?} {headers:?}"));
            }
        }

        lines.sort();
        lines.join(", ")
    }
}

impl Exchange {
    fn to_request<'c>(&self, client: &'c Client, server: &Server) -> Result<Request<'c>> {
        let [.., peer] = server.urls();
        let mut request = client.request(&self.method, peer + &self.path).body(unhex(&self.request)?);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        Ok(request)
    }

    async fn check(&self, client: &Client, server: &Server) -> Result<()> {
        let response = self.to_request(client, server)?.send().await?.expect(self.status)?;
        let recorded = stable_part(&self.path, &unhex(&self.response)?)?;
        let actual = stable_part(&self.path, &response.body)?;
        ensure!(actual == recorded, "the response was {recorded}, is now {actual}");
        Ok(())
    }

    /// Whether the response depends on a timer or on background work, such as compiling a policy.
    fn polls(&self) -> bool {
        self.method == "HEADWATER-ASK"
            || ["/raft/prevote", "/raft/vote", "/state", "/heartbeat", "/renew"].contains(&&*self.path)
    }
}

async fn replay(release: Release, name: &str, server: &Server) -> Result<()> {
    let client = Client::http2();
    for (line, exchange) in (1..).zip(release.jsonl::<Exchange>(name)?) {
        let result = match exchange.polls() {
            true => eventually("the recorded response", || exchange.check(&client, server)).await,
            false => exchange.check(&client, server).await,
        };
        result.with_context(|| format!("{name}.jsonl:{line}: {}", exchange.path))?;
    }
    Ok(())
}

async fn leads_a_release_node(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "peer-leader").await?;
    let server = sandbox.serve(1, |_| ()).await?;
    replay(release, "peer-leader", &server).await
}

async fn rejects_an_unsupported_rpc(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "peer-follower").await?;
    let server = sandbox.start(3, |_| ()).await?;
    let mut recorded = release.jsonl::<Exchange>("peer-follower")?.into_iter();
    let known = recorded.find(|exchange| exchange.method == "HEADWATER-ASK").context("no recorded RPC")?;
    let unknown =
        Exchange { path: format!("{}/v2", known.path), status: 501, response: String::new(), ..known };
    unknown.check(&Client::http2(), &server).await
}

/// The `/state` responses contain digests, so this also pins the effect of each replicated command.
async fn follows_a_release_leader_to_the_same_state(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "peer-follower").await?;
    let server = sandbox.start(3, |config| config.cluster.evict_after = Duration::from_secs(5)).await?;
    replay(release, "peer-follower", &server).await
}

async fn reports_the_same_classes_of_requests(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "peer-owner").await?;
    let server = sandbox.serve(1, |_| ()).await?;
    // The policy reads a header, so its reads have become private.
    Replay { sandbox: &sandbox, server: Some(&server), volatile: &["detail", "cache-control"] }
        .run("peer-owner-requests")
        .await?;
    replay(release, "peer-owner", &server).await
}

async fn pushes_the_same_frames(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "peer-owner").await?;
    let server = sandbox.serve(1, |_| ()).await?;

    // An owner pushes only with a lease, which would lapse if this process stalled for half a second.
    sandbox.freeze_leases();
    let metadata = &server.parts.metadata;
    let session = metadata.view().session_of(NodeId(1)).context("no session")?;
    eventually("a lease", || async { metadata.lease().holds(session).then_some(()).context("none") }).await?;

    let recorded = release.jsonl::<PushedRead>("peer-owner-pushes")?.pop().context("no recorded read")?;
    let url = server.url(&recorded.stream);
    let writer = Client::new();
    let append = |text: &str| writer.post(&url).content_type("text/plain").body(text.to_owned()).send();
    for text in &recorded.appended {
        append(text).await?.expect(204)?;
    }

    let peer = Client::http2();
    let response = timeout(WAIT_TIMEOUT, recorded.exchange.to_request(&peer, &server)?.open()).await??;
    assert_eq!(response.status(), recorded.exchange.status);
    let result = response.headers().get("headwater-follow").context("no result")?;
    let changes = differences(&recorded.result, &result.to_str()?.parse()?, &[]);
    ensure!(changes.is_empty(), "{changes:?}");

    let mut body = response.into_body();
    let mut received = Vec::new();
    for text in &recorded.pushed {
        append(text).await?.expect(204)?;
        // The next append could otherwise share its frame.
        while !received.ends_with(text.as_bytes()) {
            let frame = timeout(WAIT_TIMEOUT, body.frame()).await?.context("the response ended early")?;
            received.extend(frame?.into_data().unwrap_or_default());
        }
    }

    writer.post(&url).header("stream-closed", "true").send().await?.expect(204)?;
    received.extend(timeout(WAIT_TIMEOUT, body.collect()).await??.to_bytes());
    assert_eq!(received, unhex(&recorded.exchange.response)?);
    Ok(())
}
