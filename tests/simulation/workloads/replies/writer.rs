//! The writer of one reply. It retries each request on the nodes in turn, until the request succeeds.

use super::{LIMIT, NODES};
use crate::harness::{client_url, sleep_ms};
use anyhow::{Result, bail, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::{Client, Response};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The longest pause and one request to a node that hangs leave a live writer a third of the limit.
const MAX_PAUSE_MS: u64 = 1_800;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

pub enum Fate<'a> {
    /// The writer is killed after this time, even during a request.
    Dies(Duration),
    /// It closes the stream after this time.
    Finishes(Duration),
    /// It closes the stream when the flag is set.
    Lasts(&'a Cell<bool>),
}

pub struct Reply {
    client: Client,
    /// The next request goes to the first.
    pub nodes: [u64; 3],
    pub stream: String,
    /// The number of acknowledged tokens.
    pub tokens: u64,
    /// When the last acknowledged create, append or renewal was first sent.
    pub renewed: Instant,
    /// When the writer died.
    pub died: Instant,
    /// The reason that the writer gives if it finishes.
    pub reason: Option<&'static str>,
    pub is_finished: bool,
}

/// The content of a reply with this many tokens.
pub fn text(tokens: u64) -> String {
    (0..tokens).map(token).collect()
}

fn token(number: u64) -> String {
    format!("{number},")
}

impl Reply {
    pub async fn create(client: &Client, stream: String, random: &mut Random) -> Result<Reply> {
        let mut reply = Reply {
            client: client.clone(),
            nodes: NODES,
            stream,
            tokens: 0,
            renewed: Instant::now(),
            died: Instant::now(),
            reason: [None, Some("stopped"), Some("failed")][random.below(3) as usize],
            is_finished: false,
        };
        reply.nodes.rotate_left(random.below(3) as usize);
        reply.send("PUT", "", &[("headwater-close-after", &LIMIT.as_secs().to_string())], "").await?;
        Ok(reply)
    }

    pub async fn write(&mut self, fate: Fate<'_>, random: &mut Random) -> Result<()> {
        let began = Instant::now();
        match fate {
            Fate::Dies(life) => {
                self.died = began + life;
                return timeout(life, self.write_while(random, || true)).await.unwrap_or(Ok(()));
            }
            Fate::Finishes(life) => self.write_while(random, || began.elapsed() < life).await?,
            Fate::Lasts(is_done) => self.write_while(random, || !is_done.get()).await?,
        }
        let mut headers = vec![("stream-closed", "true")];
        headers.extend(self.reason.map(|reason| ("headwater-close-reason", reason)));
        self.send("POST", "", &headers, "").await?;
        self.is_finished = true;
        Ok(())
    }

    /// Alternates between tokens and tool calls, in which it only renews.
    async fn write_while(&mut self, random: &mut Random, has_more: impl Fn() -> bool) -> Result<()> {
        let mut is_in_tool_call = random.below(3) == 0;
        while has_more() {
            sleep_ms(1 + random.below(MAX_PAUSE_MS)).await;
            let sent = Instant::now();
            if is_in_tool_call {
                self.send("POST", "/__ds/renew", &[], "").await?;
            } else {
                let seq = self.tokens.to_string();
                let producer = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", &seq)];
                self.send("POST", "", &producer, &token(self.tokens)).await?;
                self.tokens += 1;
            }
            self.renewed = sent;
            if random.below(6) == 0 {
                is_in_tool_call = !is_in_tool_call;
            }
        }
        Ok(())
    }

    async fn send(&mut self, method: &str, suffix: &str, headers: &[(&str, &str)], body: &str) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < REQUEST_TIMEOUT {
            let url = format!("{}{}{suffix}", client_url(self.nodes[0]), self.stream);
            let mut request =
                self.client.request(method, url).content_type("text/plain").body(body.to_owned());
            for (name, value) in headers {
                request = request.header(name, value);
            }
            match request.limit(ATTEMPT_TIMEOUT).send().await {
                Ok(response) if !response.status.is_server_error() => return self.check(&response),
                _ => self.nodes.rotate_left(1),
            }
            sleep(RETRY_PAUSE).await;
        }
        bail!("timed out retrying {method} {}{suffix}", self.stream)
    }

    fn check(&self, response: &Response) -> Result<()> {
        ensure!(
            response.header("headwater-close-reason") != Some("abandoned"),
            "a live reply was closed, at most {:?} after its last renewal: {}",
            self.renewed.elapsed(),
            response.describe()
        );
        ensure!(response.status.is_success(), "{}", response.describe());
        Ok(())
    }
}
