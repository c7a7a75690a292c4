//! Subscriptions with node failures, transfers, unavailable receivers and forged tokens. Appended data reaches
//! a worker, once per generation.

use super::common::{other_than, placed_stream, start, start_with};
use crate::harness::{Cluster, WEBHOOK_ADDRESS, machine, next, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_harness::{Client, Response, eventually};
use headwater_node_env::sim::Offsets;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tokio::sync::watch;

/// The root of these tests' streams and subscriptions.
const ROOT: &str = "/subscribed";

/// The bodies that a receiver has got.
type Calls = watch::Receiver<Vec<Value>>;

fn webhook_url() -> String {
    format!("http://{WEBHOOK_ADDRESS}/hook")
}

/// A subscription that can be accessed through any node.
struct Subscription {
    client: Client,
    id: &'static str,
}

impl Subscription {
    async fn create(cluster: &Cluster, id: &'static str, spec: Value) -> Result<Subscription> {
        let subscription = Subscription { client: cluster.client(), id };
        subscription.put(1, &spec).await?.expect(201)?;
        Ok(subscription)
    }

    async fn put(&self, through: u64, spec: &Value) -> Result<Response> {
        let url = url(through, &format!("{ROOT}/__ds/subscriptions/{}", self.id));
        self.client.put(url).body(spec.to_string()).send().await
    }

    /// The subscription's current state, according to this node.
    async fn get(&self, through: u64) -> Result<Value> {
        let url = url(through, &format!("{ROOT}/__ds/subscriptions/{}", self.id));
        self.client.get(url).send().await?.expect(200)?.json()
    }

    async fn post(&self, through: u64, action: &str, token: &str, body: &Value) -> Result<Response> {
        let url = url(through, &format!("{ROOT}/__ds/subscriptions/{}/{action}", self.id));
        let request = self.client.post(url).header("authorization", &format!("Bearer {token}"));
        request.body(body.to_string()).send().await
    }

    async fn claim(&self, through: u64, worker: &str) -> Result<Response> {
        self.post(through, "claim", "", &json!({ "worker": worker })).await
    }

    /// The offset up to which a stream is acknowledged.
    async fn acked(&self, through: u64, path: &str) -> Result<String> {
        let now = self.get(through).await?;
        let streams = now["streams"].as_array().context("no streams")?;
        let stream = streams.iter().find(|it| it["path"] == path);
        let acked = stream.and_then(|it| it["acked_offset"].as_str());
        acked.map(str::to_owned).with_context(|| format!("{path} is not in {now}"))
    }
}

/// The sum of a counter over the running nodes.
async fn counted(cluster: &Cluster, counter: &str) -> Result<f64> {
    cluster.metric_sum(&cluster.running(), &format!("headwater_subscriptions_{counter}_total")).await
}

fn generation(call: &Value) -> u64 {
    call["generation"].as_u64().unwrap_or_default()
}

/// The tail of a stream in the snapshot of a wake.
fn tail_in<'a>(call: &'a Value, path: &str) -> Option<&'a str> {
    call["streams"].as_array()?.iter().find(|it| it["path"] == path)?["tail_offset"].as_str()
}

/// Waits for the first call that matches.
async fn wait_for_call(calls: &Calls, fits: impl Fn(&Value) -> bool) -> Result<Value> {
    eventually("a webhook", || async {
        let calls = calls.borrow();
        calls.iter().find(|call| fits(call)).cloned().with_context(|| format!("received {calls:?}"))
    })
    .await
}

fn each_generation_once(calls: &[Value]) -> Result<()> {
    let generations: Vec<u64> = calls.iter().map(generation).collect();
    ensure!(
        generations.windows(2).all(|pair| pair[0] < pair[1]),
        "generations are out of order: {generations:?}"
    );
    Ok(())
}

/// The code of a protocol error response.
fn code(response: &Response) -> Result<String> {
    let error = response.json()?;
    let code = error["error"]["code"].as_str().map(str::to_owned);
    code.with_context(|| format!("no code in {}", response.describe()))
}

/// Appends through a node that is not the owner, and returns the new tail.
async fn append(cluster: &Cluster, through: u64, path: &str, text: &str) -> Result<String> {
    let response = cluster.client().append(url(through, &format!("{ROOT}/{path}")), text.to_owned()).await?;
    response.next_offset().map(str::to_owned).context("an append without an offset")
}

/// The node that delivers a wake dies, either before it calls the worker or before it records the call. Another
/// node delivers the next generation, none is delivered twice, and the lost wake's worker is fenced.
#[test]
fn a_lost_wake_is_replaced() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| config.client.allow_loopback_webhooks = true).await?;
        let calls = cluster.receive_webhooks().await;
        let spec = json!({ "type": "webhook", "pattern": "died/*", "webhook": { "url": webhook_url() } });
        let subscription = Subscription::create(cluster, "dies", spec).await?;
        for (round, point) in ["subscription.deliver", "subscription.delivered"].into_iter().enumerate() {
            let path = format!("died/{round}");
            let owner = placed_stream(cluster, 1, &format!("{ROOT}/{path}")).await?;
            let first = wait_for_call(&calls, |call| tail_in(call, &path).is_some()).await?;
            let first = tail_in(&first, &path).unwrap_or_default();
            eventually("the first acknowledgement", || async {
                ensure!(subscription.acked(1, &path).await? == first);
                Ok(())
            })
            .await?;
            let before = calls.borrow().len();

            let hits = cluster.hits(owner, point);
            cluster.fail_point(owner, point, "pause");
            let other = other_than(cluster, owner);
            let tail = append(cluster, other, &path, "news\n").await?;
            until(|| cluster.hits(owner, point) > hits).await;
            cluster.kill(owner);

            eventually("another node to deliver the wake", || async {
                let acked = subscription.acked(other, &path).await?;
                ensure!(acked == tail, "acknowledged up to {acked}, the tail is {tail}");
                Ok(())
            })
            .await?;
            each_generation_once(&calls.borrow())?;
            let lost = calls.borrow().get(before).cloned().context("no call")?;
            if point == "subscription.delivered" {
                let body = json!({
                    "wake_id": lost["wake_id"], "generation": generation(&lost), "acks": [], "done": true,
                });
                let token = lost["callback_token"].as_str().unwrap_or_default();
                let late = subscription.post(other, "callback", token, &body).await?.expect(409)?;
                ensure!(code(&late)? == "FENCED", "{}", late.describe());
            }
            ensure!(counted(cluster, "abandoned_wakes").await? >= 1.0, "no wake was abandoned");
            cluster.restart(owner).await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// A worker pulls while its stream is transferred and its owner is killed. Using only the offsets that it is
/// given, it reads every record once and in order.
#[test]
fn a_worker_survives_transfers_and_failover() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let node = 1;
        let wake = format!("{ROOT}/wake");
        client.put(url(node, &wake)).content_type("application/json").follow().await?.expect(201)?;
        let spec = json!({ "type": "pull-wake", "pattern": "moves/*", "wake_stream": "wake", "lease_ttl_ms": 5_000 });
        let subscription = Subscription::create(cluster, "moves", spec).await?;
        let name = format!("{ROOT}/moves/a");
        placed_stream(cluster, node, &name).await?;
        // A claim that overtakes the announcement of a wake leaves no event.
        eventually("the first wake event", || async {
            ensure!(client.read_all(&url(node, &wake)).await? != "[]");
            Ok(())
        })
        .await?;

        let mut sent = format!("first of {name}\n");
        let (mut read, mut generations) = (String::new(), Vec::new());
        for round in 0..6 {
            let owner = cluster.agreed_owner(&name).await?;
            match round {
                1 | 2 | 4 => cluster.api(owner).transfer(&name, next(owner)).await?,
                3 => {
                    cluster.kill(owner);
                    cluster.restart(owner).await?;
                }
                5 => cluster.kill(owner),
                _ => {}
            }
            let through = other_than(cluster, owner);
            let line = format!("record {round}\n");
            // The producer headers make retries safe.
            let append = || async {
                let request = client.post(url(through, &name)).content_type("application/octet-stream");
                let request = request.header("producer-id", "test").header("producer-epoch", "0");
                let response =
                    request.header("producer-seq", &round.to_string()).body(line.clone()).follow().await?;
                ensure!(response.status.is_success(), "{}", response.describe());
                response.next_offset().map(str::to_owned).context("no offset")
            };
            let tail = eventually("an append", append).await?;
            sent += &line;
            let (text, next, generation) =
                eventually("a wake with the record", || pull(&subscription, through, "moves/a")).await?;
            ensure!(next == tail, "read up to {next}, appended up to {tail}");
            read += &text;
            generations.push(generation);
        }
        ensure!(read == sent, "read {read:?}, sent {sent:?}");
        ensure!(generations.windows(2).all(|pair| pair[0] < pair[1]), "generations {generations:?}");

        let through = cluster.running()[0];
        let events: Vec<Value> = serde_json::from_slice(&client.read_all(&url(through, &wake)).await?)?;
        let events: Vec<_> = events.iter().map(|event| event["generation"].as_u64()).collect();
        let once: BTreeSet<_> = events.iter().collect();
        ensure!(!events.is_empty() && events.len() == once.len(), "events {events:?}");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Claims a wake, reads a stream from its cursor, and acknowledges. Returns the data, the next offset and the
/// generation.
async fn pull(subscription: &Subscription, through: u64, path: &str) -> Result<(String, String, u64)> {
    let claimed = subscription.claim(through, "worker").await?.expect(200)?.json()?;
    let streams = claimed["streams"].as_array().context("no streams")?;
    let stream = streams.iter().find(|it| it["path"] == path).context("another stream")?;
    let acked = stream["acked_offset"].as_str().context("no cursor")?;
    let generation = claimed["generation"].as_u64().context("no generation")?;
    let url = url(through, &format!("{ROOT}/{path}?offset={acked}"));
    let read =
        eventually("a read", || async { subscription.client.get(url.clone()).follow().await?.expect(200) });
    let read = read.await?;
    let next = read.next_offset().context("no offset")?.to_owned();
    let ack = json!({
        "wake_id": claimed["wake_id"],
        "generation": generation,
        "acks": [{ "stream": path, "offset": next }],
        "done": true,
    });
    let token = claimed["token"].as_str().context("no token")?;
    subscription.post(through, "ack", token, &ack).await?.expect(200)?;
    Ok((read.text(), next, generation))
}

/// Starts a receiver that redirects every call to another of its paths. Returns the calls that it has redirected,
/// and those that have followed.
async fn redirect_webhooks(cluster: &Cluster) -> Result<(Calls, Calls)> {
    let listener = cluster.world.env("worker").net.bind(WEBHOOK_ADDRESS.parse()?).await?;
    let (to_redirected, redirected) = watch::channel(Vec::new());
    let (to_followed, followed) = watch::channel(Vec::new());
    let service = service_fn(move |request: http::Request<Incoming>| {
        let calls =
            if request.uri().path() == "/elsewhere" { to_followed.clone() } else { to_redirected.clone() };
        async move {
            let body = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
            calls.send_modify(|calls| calls.push(body));
            let location = format!("http://{WEBHOOK_ADDRESS}/elsewhere");
            let response = http::Response::builder().status(307).header("location", location);
            anyhow::Ok(response.body(Full::new(Bytes::from(r#"{"done":true}"#)))?)
        }
    });

    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(connection), service.clone()));
        }
    });
    Ok((redirected, followed))
}

/// A receiver that is down or failing is retried with backoff, and its redirects are not followed. When it
/// recovers, one wake covers everything that it missed.
#[test]
fn a_recovered_receiver_catches_up() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| config.client.allow_loopback_webhooks = true).await?;
        let (redirected, followed) = redirect_webhooks(cluster).await?;
        let spec = json!({ "type": "webhook", "streams": ["down"], "webhook": { "url": webhook_url() } });
        let subscription = Subscription::create(cluster, "down", spec.clone()).await?;
        let path = format!("{ROOT}/down");
        placed_stream(cluster, 1, &path).await?;
        let status = async |expected: &str| {
            let now = subscription.get(2).await?;
            ensure!(now["status"] == expected, "{now}");
            Ok(())
        };
        eventually("the failure to be shown", || status("failed")).await?;
        cluster.world.kill("worker");
        eventually("a refused connection", || async {
            ensure!(counted(cluster, "webhook_failures").await? >= 2.0);
            Ok(())
        })
        .await?;
        let tail = append(cluster, 2, "down", "more\n").await?;
        let calls = cluster.receive_webhooks().await;
        let last = wait_for_call(&calls, |call| tail_in(call, "down") == Some(&tail)).await?;
        ensure!(generation(&last) > 2, "failed deliveries did not advance the generation: {last}");
        eventually("the success to be shown", || status("active")).await?;
        ensure!(subscription.acked(3, "down").await? == tail);
        each_generation_once(&[redirected.borrow().clone(), calls.borrow().clone()].concat())?;
        ensure!(followed.borrow().is_empty(), "a redirect was followed");
        // Repeating the create through any node is idempotent. A different specification conflicts.
        subscription.put(3, &spec).await?.expect(200)?;
        let other = json!({ "type": "webhook", "streams": ["up"], "webhook": { "url": webhook_url() } });
        let taken = subscription.put(3, &other).await?.expect(409)?;
        ensure!(code(&taken)? == "SUBSCRIPTION_ALREADY_EXISTS");
        Ok(())
    });
}

/// Node 2's clock is two days ahead. It must not expire a lease or token that node 1 granted.
#[test]
fn tokens_are_validated_despite_clock_skew() {
    scenario(async |cluster| {
        let node = 1;
        let ahead = 2;
        cluster.world.set_offsets(&machine(ahead), Offsets { wall_ms: 2 * 86_400_000, ..Offsets::default() });
        start_with(cluster, 2, |config| config.node.slots = u32::from(config.node.node_id == 1)).await?;
        let spec = |lease: u64| json!({ "type": "pull-wake", "streams": ["tokens"], "wake_stream": "wake", "lease_ttl_ms": lease });
        let one = Subscription::create(cluster, "one", spec(600_000)).await?;
        let two = Subscription::create(cluster, "two", spec(5_000)).await?;
        placed_stream(cluster, node, &format!("{ROOT}/tokens")).await?;

        let claimed = one.claim(node, "a").await?.expect(200)?.json()?;
        for through in [node, ahead] {
            let busy = one.claim(through, "b").await?.expect(409)?;
            ensure!(code(&busy)? == "ALREADY_CLAIMED" && busy.json()?["error"]["current_holder"] == "a");
        }
        let lost = two.claim(node, "a").await?.expect(200)?.json()?;
        let beat =
            |claimed: &Value| json!({ "wake_id": claimed["wake_id"], "generation": claimed["generation"] });
        let token = claimed["token"].as_str().context("no token")?;
        let (head, tag) = token.rsplit_once('.').context("malformed token")?;
        let forged = format!("{head}.{}", tag.chars().rev().collect::<String>());
        let foreign = lost["token"].as_str().context("no token")?;
        for token in [forged.as_str(), foreign, ""] {
            let refused = one.post(node, "ack", token, &beat(&claimed)).await?.expect(401)?;
            ensure!(code(&refused)? == "TOKEN_INVALID", "{}", refused.describe());
        }
        for through in [ahead, node] {
            one.post(through, "ack", token, &beat(&claimed)).await?.expect(200)?;
        }
        let mut wrong = beat(&claimed);
        wrong["wake_id"] = json!("w_00000000000000000000000000000001");
        let fenced = one.post(node, "release", token, &wrong).await?.expect(409)?;
        ensure!(code(&fenced)? == "FENCED");

        // The lease expires, another worker takes over, and the first one is fenced.
        let next =
            eventually("the lease to expire", || async { two.claim(node, "b").await?.expect(200)?.json() });
        let next = next.await?;
        ensure!(next["generation"].as_u64() > lost["generation"].as_u64(), "{next} after {lost}");
        let late = two.post(node, "ack", foreign, &beat(&lost)).await?.expect(409)?;
        ensure!(code(&late)? == "FENCED");
        two.post(node, "release", next["token"].as_str().unwrap_or_default(), &beat(&next))
            .await?
            .expect(204)?;
        Ok(())
    });
}

#[test]
fn loopback_webhooks_are_rejected_by_default() {
    scenario(async |cluster| {
        start(cluster, 1).await?;

        let spec = json!({ "type": "webhook", "pattern": "**", "webhook": { "url": webhook_url() } });
        let subscription = Subscription { client: cluster.client(), id: "loopback" };
        let response = subscription.put(1, &spec).await?.expect(400)?;
        ensure!(code(&response)? == "WEBHOOK_URL_REJECTED", "{}", response.describe());
        Ok(())
    });
}

/// Every node holds all subscriptions in memory, so their total size is limited.
#[test]
fn subscriptions_over_the_limit_are_rejected() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        let url = |number: usize| url(1, &format!("{ROOT}/__ds/subscriptions/{number}"));
        // One megabyte each, which is the limit for a request. A node stores each name twice.
        let streams: Vec<String> = (0..250).map(|number| format!("{number:04000}")).collect();
        let spec = json!({ "type": "pull-wake", "wake_stream": "wake", "streams": streams }).to_string();
        let mut count = 0;
        let refused = loop {
            let response = client.put(url(count)).body(spec.clone()).send().await?;
            match response.status.as_u16() {
                201 => count += 1,
                _ => break response,
            }
            ensure!(count < 100, "the limit was never reached");
        };
        ensure!(
            refused.status == 429 && code(&refused)? == "TOO_MANY_SUBSCRIPTIONS",
            "{}",
            refused.describe()
        );
        ensure!(count > 25, "only {count} subscriptions were accepted");
        client.delete(url(0)).send().await?.expect(204)?;
        client.put(url(count)).body(spec).send().await?.expect(201)?;
        Ok(())
    });
}
