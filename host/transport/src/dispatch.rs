//! Selects the handler of an authenticated request.

use crate::auth::Sender;
use crate::counters::Counters;
use crate::message::{Body, FORWARD_PREFIX, RPC_METHOD, reject};
use arc_swap::ArcSwapOption;
use headwater_node_env::{BoxFuture, count};
use http::{Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use std::future::ready;
use std::sync::Arc;

/// A user of the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Replication: every path outside `/forward/`.
    Raft,
    /// Node RPCs: paths under `/forward/` with the method [`rpc_method`](crate::rpc_method).
    Rpc,
    /// Client requests: paths under `/forward/` with any other method.
    Forward,
}

type Handler = Box<dyn Fn(Sender, Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// The current handler of each service.
#[derive(Default)]
pub(crate) struct Handlers {
    raft: ArcSwapOption<Handler>,
    rpc: ArcSwapOption<Handler>,
    forward: ArcSwapOption<Handler>,
}

impl Handlers {
    pub(crate) fn set(&self, service: Service, handler: Handler) {
        self.of(service).store(Some(Arc::new(handler)));
    }

    pub(crate) fn dispatch(
        &self,
        sender: Sender,
        mut request: Request<Incoming>,
        counters: &Counters,
    ) -> BoxFuture<'static, Response<Body>> {
        let rejected = |status, text: &str| Box::pin(ready(reject(status, text.to_owned())));
        count(&counters.requests);
        let mut service = Service::Raft;
        if let Some(target) = forwarded_target(request.uri()) {
            let Ok(uri) = target.parse() else {
                return rejected(StatusCode::BAD_REQUEST, "invalid forwarded request URI");
            };
            count(&counters.requests_forwarded);
            *request.uri_mut() = uri;
            service = if request.method() == RPC_METHOD { Service::Rpc } else { Service::Forward };
        }
        match &*self.of(service).load() {
            Some(handler) => handler(sender, request),
            None => rejected(StatusCode::SERVICE_UNAVAILABLE, "this node is starting"),
        }
    }

    fn of(&self, service: Service) -> &ArcSwapOption<Handler> {
        match service {
            Service::Raft => &self.raft,
            Service::Rpc => &self.rpc,
            Service::Forward => &self.forward,
        }
    }
}

/// The path and query that were passed to `Transport::send`.
fn forwarded_target(uri: &Uri) -> Option<&str> {
    uri.path_and_query()?.as_str().strip_prefix(FORWARD_PREFIX).filter(|target| target.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use crate::*;
    use headwater_node_env::sim::World;
    use headwater_node_metadata::NodeId;
    use headwater_node_metadata::version::LATEST;
    use http::Method;
    use http_body_util::BodyExt;

    /// Member 1, and member 2 which listens until the sender is dropped.
    async fn connected(world: &World) -> (Transport, Transport, watch::Sender<bool>) {
        let transport = |name, member| {
            let identity = Identity { cluster: ClusterId(1), member, process: 1, max_version: LATEST };
            Transport::new(world.env(name), identity, Settings::default())
        };
        let client = transport("n1", 1);
        let server = transport("n2", 2);
        let listener = world.env("n2").net.bind("127.0.0.1:7000".parse().unwrap()).await.unwrap();
        let stop = watch::Sender::new(false);
        tokio::spawn(server.serve(listener, stop.subscribe()));
        (client, server, stop)
    }

    fn register_echo(transport: &Transport, service: Service, name: &'static str) {
        transport.register(service, move |sender, request| {
            let text = format!("{name} {} {}", sender.member, request.uri().path_and_query().unwrap());
            Box::pin(async { Response::new(full(text)) })
        });
    }

    async fn send(client: &Transport, method: Method, target: &str) -> Result<Bytes, PeerError> {
        let to = Peer { member: 2, node: NodeId(2), epoch: 1, address: "n2:7000".to_owned() };
        let request = Request::builder().method(method).uri(target).body(full("")).unwrap();
        Ok(client.send(to, request).await?.into_body().collect().await.unwrap().to_bytes())
    }

    #[tokio::test(start_paused = true)]
    async fn each_service_gets_its_own_requests() {
        let world = World::new(7);
        let (client, server, _stop) = connected(&world).await;
        register_echo(&server, Service::Raft, "raft");
        register_echo(&server, Service::Rpc, "rpc");
        register_echo(&server, Service::Forward, "forward");
        assert_eq!(send(&client, rpc_method(), "/held").await.unwrap(), "rpc 1 /held");
        assert_eq!(send(&client, Method::POST, "/raft/vote?a=b").await.unwrap(), "forward 1 /raft/vote?a=b");
        for path in ["/raft/vote", "/forward", "/forwarded/a"] {
            let call = client.call("n2:7000", None, Lane::Control, path, Vec::new(), Duration::from_secs(5));
            assert_eq!(call.await.unwrap(), (StatusCode::OK, format!("raft 1 {path}").into()));
        }
        assert_eq!(server.counters().requests_forwarded, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_responses_and_empty_chunks_do_not_close_a_connection() {
        let world = World::new(7);
        let (client, server, _stop) = connected(&world).await;
        server.register(Service::Forward, |_, _| {
            let chunks = [Bytes::new(), Bytes::from_static(&[0; 1_000])].into_iter().cycle().take(40);
            let frames = futures_util::stream::iter(chunks.map(|chunk| Ok(hyper::body::Frame::data(chunk))));
            Box::pin(async { Response::new(http_body_util::StreamBody::new(frames).boxed_unsync()) })
        });
        let to = Peer { member: 2, node: NodeId(2), epoch: 1, address: "n2:7000".to_owned() };
        for _ in 0..8 {
            let abandon = || async { client.send(to.clone(), Request::new(full(""))).await.map(drop) };
            futures_util::future::try_join_all((0..200).map(|_| abandon())).await.unwrap();
        }
        assert_eq!(send(&client, Method::GET, "/a").await.unwrap().len(), 20_000);
        assert_eq!(client.counters().connects, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_is_unavailable_until_it_has_a_handler() {
        let world = World::new(7);
        let (client, server, _stop) = connected(&world).await;
        let error = send(&client, rpc_method(), "/compare-store").await.unwrap_err();
        assert!(matches!(&error, PeerError::Refused { why, .. } if why.starts_with("503")), "{error}");
        for name in ["first", "second"] {
            register_echo(&server, Service::Rpc, name);
            assert_eq!(send(&client, rpc_method(), "/a").await.unwrap(), format!("{name} 1 /a"));
        }
    }
}
