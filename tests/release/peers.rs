//! The current build takes the place of a release node and receives the requests that its peers sent.

use crate::fixtures;
use crate::sandbox::{Sandbox, Server};
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, eventually};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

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

fn unhex(text: &str) -> Result<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| Ok(u8::from_str_radix(&text[at..at + 2], 16)?)).collect()
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    ensure!(rest.is_empty(), "the release would reject {} trailing bytes", rest.len());
    Ok(value)
}

/// The part of a response that is the same in every run: all bytes, unless it contains an address, a time
/// or a position in the leader's own log. Those are decoded with the release's layout, spelled out here.
fn stable_part(path: &str, body: &[u8]) -> Result<String> {
    /// Protocol version, `Result` variant and response variant.
    type Tags = [u8; 3];
    type Digest = Option<[u8; 32]>;
    type Peer<'a> = (u64, u64, u64, &'a str);
    Ok(match path {
        "/hello" => {
            let (tags, peers, _, error): ([u8; 2], Vec<Peer>, bool, Option<&str>) = decode(body)?;
            let members: Vec<_> = peers.iter().map(|(member, node, ..)| (member, node)).collect();
            format!("{tags:?} {members:?} {error:?}")
        }
        "/heartbeat" => {
            let (tags, lease, _, probe): (Tags, Duration, Option<(i64, i64, u64)>, bool) = decode(body)?;
            format!("{tags:?} {lease:?} {probe}")
        }
        "/barrier" => format!("{:?}", decode::<(Tags, u64, Digest)>(body)?.0),
        "/propose" => {
            let ((tags, _), rest) = postcard::take_from_bytes::<(Tags, u64)>(body)?;
            let (outcomes, digest) = rest.split_last_chunk::<33>().context("no digest")?;
            decode::<Digest>(digest)?;
            format!("{tags:?} {outcomes:02x?}")
        }
        _ => format!("{body:02x?}"),
    })
}

impl Exchange {
    async fn check(&self, client: &Client, server: &Server) -> Result<()> {
        let [.., peer] = server.urls();
        let mut request = client.request(&self.method, peer + &self.path).body(unhex(&self.request)?);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let response = request.send().await?.expect(self.status)?;
        let recorded = stable_part(&self.path, &unhex(&self.response)?)?;
        let actual = stable_part(&self.path, &response.body)?;
        ensure!(actual == recorded, "the response was {recorded}, is now {actual}");
        Ok(())
    }

    /// Whether the response depends on a timer or on background work, such as compiling a policy.
    fn polls(&self) -> bool {
        self.method == "HEADWATER-ASK"
            || ["/raft/prevote", "/raft/vote", "/state", "/heartbeat"].contains(&&*self.path)
    }
}

async fn replay(name: &str, server: &Server) -> Result<()> {
    let client = Client::http2();
    for (line, exchange) in (1..).zip(fixtures::jsonl::<Exchange>(name)?) {
        let result = match exchange.polls() {
            true => eventually("the recorded response", || exchange.check(&client, server)).await,
            false => exchange.check(&client, server).await,
        };
        result.with_context(|| format!("{name}.jsonl:{line}: {}", exchange.path))?;
    }
    Ok(())
}

#[tokio::test]
async fn leads_a_release_node() -> Result<()> {
    let sandbox = Sandbox::restore("peer-leader")?;
    let server = sandbox.serve(1, |_| ()).await?;
    replay("peer-leader", &server).await
}

#[tokio::test]
async fn rejects_an_unsupported_rpc() -> Result<()> {
    let sandbox = Sandbox::restore("peer-follower")?;
    let server = sandbox.start(3, |_| ()).await?;
    let mut recorded = fixtures::jsonl::<Exchange>("peer-follower")?.into_iter();
    let known = recorded.find(|exchange| exchange.method == "HEADWATER-ASK").context("no recorded RPC")?;
    let unknown =
        Exchange { path: format!("{}/v2", known.path), status: 501, response: String::new(), ..known };
    unknown.check(&Client::http2(), &server).await
}

/// The `/state` responses contain digests, so this also pins the effect of each replicated command.
#[tokio::test]
async fn follows_a_release_leader_to_the_same_state() -> Result<()> {
    let sandbox = Sandbox::restore("peer-follower")?;
    let server = sandbox.start(3, |config| config.evict_after = Duration::from_secs(5)).await?;
    replay("peer-follower", &server).await
}
