//! An HTTP/1.1 proxy in front of a node, which can lose the response to a create or respond with its own 404.

use anyhow::{Result, ensure};
use headwater_harness::eventually;
use std::net::Ipv4Addr;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

const BAD_GATEWAY: &str = "HTTP/1.1 502 Bad Gateway\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const NOT_FOUND: &str = "HTTP/1.1 404 Not Found\r\nconnection: close\r\ncontent-type: text/plain\r\n\
                         content-length: 19\r\n\r\n404 page not found\n";

/// What a client gets instead of the node's response.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    Disconnect,
    BadGateway,
    Silence,
}

#[derive(Default)]
struct State {
    next_create: Option<Loss>,
    holds_creates: bool,
    has_no_route: bool,
    /// The requests that were refused, or whose response was lost.
    affected: Vec<String>,
}

pub struct Proxy {
    pub url: String,
    state: watch::Sender<State>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub async fn start(node_url: &str) -> Result<Proxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let node = node_url.trim_start_matches("http://").to_owned();
        let state = watch::Sender::new(State::default());
        let shared = state.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, node.clone(), shared.clone()));
            }
        });
        Ok(Proxy { url, state, task })
    }

    pub fn lose_next_create(&self, loss: Loss) {
        self.state.send_modify(|state| state.next_create = Some(loss));
    }

    /// Keeps creates from the node, until [`Proxy::fail_held_creates`].
    pub fn hold_creates(&self) {
        self.state.send_modify(|state| state.holds_creates = true);
    }

    /// Responds 502 to the creates that were held, and passes later ones on.
    pub fn fail_held_creates(&self) {
        self.state.send_modify(|state| state.holds_creates = false);
    }

    /// Without a route, every request gets a plain 404, as from Traefik while a container restarts.
    pub fn set_route(&self, has_route: bool) {
        self.state.send_modify(|state| state.has_no_route = !has_route);
    }

    /// Waits until a fault has affected `count` requests that begin with `start`.
    pub async fn has_affected(&self, start: &str, count: usize) -> Result<()> {
        eventually(&format!("{count} faults of {start:?}"), || async {
            let state = self.state.borrow();
            let found = state.affected.iter().filter(|request| request.starts_with(start)).count();
            ensure!(found >= count, "there were {found}");
            Ok(())
        })
        .await
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn relay(mut client: TcpStream, node: String, state: watch::Sender<State>) -> Result<()> {
    let mut node = TcpStream::connect(node).await?;
    let mut loss = None;
    loop {
        let mut request = Vec::with_capacity(4096);
        let mut response = Vec::with_capacity(4096);
        let length = tokio::select! {
            length = client.read_buf(&mut request) => length?,
            length = node.read_buf(&mut response) => length?,
        };
        if length == 0 {
            return Ok(());
        }

        if request.is_empty() {
            match loss {
                None => client.write_all(&response).await?,
                Some(Loss::Disconnect) => return Ok(()),
                Some(Loss::BadGateway) => return respond(client, BAD_GATEWAY).await,
                Some(Loss::Silence) => {}
            }
            continue;
        }

        let mut is_refused = false;
        let mut is_held = false;
        state.send_modify(|state| {
            is_refused = state.has_no_route;
            if request.starts_with(b"PUT ") {
                loss = state.next_create.take();
                is_held = state.holds_creates;
            }
            if is_refused || is_held || loss.is_some() {
                state.affected.push(String::from_utf8_lossy(&request).into_owned());
            }
        });
        if is_refused {
            return respond(client, NOT_FOUND).await;
        }
        if is_held {
            state.subscribe().wait_for(|state| !state.holds_creates).await?;
            return respond(client, BAD_GATEWAY).await;
        }
        node.write_all(&request).await?;
    }
}

/// Reads the rest of the request, which would otherwise reset the connection.
async fn respond(mut client: TcpStream, response: &str) -> Result<()> {
    client.write_all(response.as_bytes()).await?;
    client.shutdown().await?;
    copy(&mut client, &mut sink()).await?;
    Ok(())
}
