//! A scripted HTTP server on the simulated network.

use crate::client::AdminClient;
use headwater_client::internal::Roots;
use headwater_node_env::sim::World;
use headwater_node_env::{Connection, Env, Listener};
use serde_json::Value;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const URL: &str = "http://node:4437";

pub(crate) struct MockServer {
    world: World,
    listener: Box<dyn Listener>,
}

impl MockServer {
    /// Listens at [`URL`].
    pub(crate) async fn start() -> MockServer {
        let world = World::new(1);
        let listener = world.env("node").net.bind(SocketAddr::from(([0, 0, 0, 0], 4437))).await.unwrap();
        MockServer { world, listener }
    }

    pub(crate) fn admin_client(&self) -> AdminClient {
        AdminClient::new(self.client_env(), URL, None, Roots::default()).unwrap()
    }

    pub(crate) fn client_env(&self) -> Env {
        self.world.env("client")
    }

    /// Serves one request and returns its head. `head` is a status, optionally followed by headers.
    ///
    /// A client's search for `--public-admin` does not count, and gets 404 as from an admin listener.
    pub(crate) async fn respond(&self, head: &str, body: &str) -> String {
        loop {
            let (connection, request) = self.accept().await;
            if !request.starts_with("GET /__ds/admin/access ") {
                write_response(connection, head, body).await;
                return request;
            }
            write_response(connection, "404 Not Found\r\nconnection: close", "").await;
        }
    }

    /// Returns the next connection and the head of its request.
    pub(crate) async fn accept(&self) -> (Box<dyn Connection>, String) {
        let (mut connection, _) = self.listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(connection.read_u8().await.unwrap());
        }
        (connection, String::from_utf8(request).unwrap())
    }

    pub(crate) async fn respond_json(&self, body: &Value) -> String {
        self.respond("200 OK", &body.to_string()).await
    }
}

pub(crate) async fn write_response(mut connection: Box<dyn Connection>, head: &str, body: &str) {
    let response = format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    connection.write_all(response.as_bytes()).await.unwrap();
}
