//! A webhook receiver on the simulated network.

use super::{Cluster, sleep_ms};
use bytes::Bytes;
use headwater_node_env::{BoxFuture, Connection, Listener, Net};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// Where nodes reach the receiver. They refuse the private addresses of the simulated network.
pub const WEBHOOK_ADDRESS: &str = "127.0.0.1:9000";

/// A node's network, with [`WEBHOOK_ADDRESS`] forwarded to the machine `worker`.
pub struct PortForward(pub Arc<dyn Net>);

impl Net for PortForward {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        self.0.connect(if authority == WEBHOOK_ADDRESS { "worker:9000" } else { authority })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.0.resolve(host)
    }
}

impl Cluster {
    /// Starts a worker, and returns the bodies that it has received, each with its `request_path`.
    ///
    /// It completes every wake: at `/slow` after two seconds. At `/accept` it leaves that to a callback, and at
    /// `/hang` it neither records nor answers the request.
    pub async fn receive_webhooks(&self) -> watch::Receiver<Vec<Value>> {
        let listener = self.world.env("worker").net.bind(WEBHOOK_ADDRESS.parse().unwrap()).await.unwrap();
        let (calls, received) = watch::channel(Vec::new());
        let service = service_fn(move |request: http::Request<Incoming>| {
            let calls = calls.clone();
            async move {
                let path = request.uri().path().to_owned();
                if path == "/hang" {
                    std::future::pending::<()>().await;
                }

                let body = request.into_body().collect().await?.to_bytes();
                let mut call: Value = serde_json::from_slice(&body).unwrap();
                call["request_path"] = path.as_str().into();
                calls.send_modify(|calls| calls.push(call));

                if path == "/slow" {
                    sleep_ms(2_000).await;
                }
                let answer = if path == "/accept" { "{}" } else { r#"{"done":true}"# };
                Ok::<_, hyper::Error>(http::Response::new(Full::new(Bytes::from(answer))))
            }
        });
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let connection = TokioIo::new(connection);
                tokio::spawn(http1::Builder::new().serve_connection(connection, service.clone()));
            }
        });
        received
    }
}
