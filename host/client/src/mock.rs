//! Scripted HTTP servers on the simulated network.

use crate::{Builder, Client, Stream};
use headwater_node_env::sim::World;
use headwater_node_env::{Env, Listener};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Closes the connection without a response.
pub const BREAK: &str = "break";
/// Keeps the connection open without a response.
pub const HANG: &str = "hang";
pub const STORED: &str = "200 OK\r\nstream-next-offset: 1";

/// The text stream `/s` of a client.
pub fn stream(client: Builder) -> Stream {
    client.build().unwrap().stream("/s").with_content_type("text/plain")
}

pub struct Network(World);

/// The requests that a server has received, as text.
#[derive(Clone, Default)]
pub struct Requests(Arc<Mutex<Vec<String>>>);

impl Requests {
    pub fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

impl Network {
    pub fn new() -> Network {
        Network(World::new(1))
    }

    pub fn env(&self) -> Env {
        self.0.env("client")
    }

    /// Drops the packets between the client and a host.
    pub fn block(&self, host: &str) {
        self.0.cut("client", host);
    }

    /// Delays what a host sends to the client.
    pub fn delay(&self, host: &str, delay: Duration) {
        self.0.delay(host, "client", delay);
    }

    /// Delays every 64 KiB that the client sends to a host.
    pub fn throttle(&self, host: &str, delay: Duration) {
        self.0.delay("client", host, delay);
    }

    /// Listens on port 80. If nobody accepts, this is a frozen node: clients connect, and nothing is read.
    pub async fn listen(&self, host: &str) -> Box<dyn Listener> {
        self.0.env(host).net.bind(SocketAddr::from(([0, 0, 0, 0], 80))).await.unwrap()
    }

    /// A client of `http://a`.
    pub fn client(&self) -> Builder {
        Client::builder("http://a").env(self.env())
    }

    /// Serves one connection per script entry on port 80, and then refuses connections.
    ///
    /// An entry is a status with optional headers, and optionally an empty line and a body.
    pub async fn serve(&self, host: &str, script: &[&str]) -> Requests {
        let listener = self.listen(host).await;
        let script = script.iter().map(|it| (*it).to_owned()).collect();
        let requests = Requests::default();
        tokio::spawn(play(listener, script, requests.clone()));
        requests
    }
}

async fn play(listener: Box<dyn Listener>, script: Vec<String>, requests: Requests) {
    for entry in script {
        // Skips connections that only test the route.
        let (mut connection, mut request) = loop {
            let (mut connection, _) = listener.accept().await.unwrap();
            if let Ok(first) = connection.read_u8().await {
                break (connection, char::from(first).to_string());
            }
        };
        while !request.ends_with("\r\n\r\n") {
            request.push(connection.read_u8().await.unwrap().into());
        }
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        connection.read_exact(&mut body).await.unwrap();
        requests.0.lock().push(request + str::from_utf8(&body).unwrap());
        if entry == HANG {
            tokio::spawn(async move { connection.read_u8().await });
        } else if entry != BREAK {
            let (head, body) = entry.split_once("\r\n\r\n").unwrap_or((&entry, ""));
            let mut head = format!("HTTP/1.1 {head}\r\nconnection: close\r\n");
            if !head.contains("content-length") {
                head += &format!("content-length: {}\r\n", body.len());
            }
            connection.write_all(format!("{head}\r\n{body}").as_bytes()).await.unwrap();
        }
    }
}
