//! Presents an HTTP request to the policy. Nothing is parsed or copied until the policy needs it.

mod call;
mod client_address;
pub(crate) mod validate;

use crate::capacity::overload::ClientConnection;
use crate::request::Sender;
use crate::shared::Shared;
use headwater_node_auth::signature;
use headwater_node_metadata::{StreamLabels, View};
use headwater_node_policy::{RequestSource, normalize_host};
use http::{header, request};
use std::borrow::Cow;
use std::net::IpAddr;

/// A request and its origin.
#[derive(Clone, Copy)]
pub(crate) struct PolicyInput<'a> {
    pub shared: &'a Shared,
    pub sender: Sender,
    /// `None` for a request from a peer.
    pub connection: Option<&'a ClientConnection>,
    pub head: &'a request::Parts,
    pub path: &'a str,
}

impl RequestSource for PolicyInput<'_> {
    fn path(&self) -> &str {
        self.path
    }

    fn host(&self) -> Cow<'_, str> {
        host(self.head)
    }

    fn has_host(&self, host: &str) -> bool {
        has_host(self.head, host)
    }

    fn client(&self) -> Option<IpAddr> {
        match self.sender {
            Sender::Client => client_address::resolve(
                self.connection?.remote,
                &self.head.headers,
                &self.shared.settings.trusted_proxies,
            ),
            Sender::Peer => client_address::from_peer(&self.head.headers),
        }
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        let values = self.head.headers.get_all(name).into_iter();
        let has_signatures = self.shared.auth.is_some();
        let values =
            values.map(|value| if has_signatures { unsigned(value.as_bytes()) } else { value.as_bytes() });
        values.map(String::from_utf8_lossy).reduce(|mut all, next| {
            all.to_mut().extend([", ", &*next]);
            all
        })
    }
}

/// A request with the labels that its stream has in one view.
struct InView<'a> {
    request: &'a PolicyInput<'a>,
    view: &'a View,
}

impl RequestSource for InView<'_> {
    fn path(&self) -> &str {
        self.request.path
    }

    fn host(&self) -> Cow<'_, str> {
        self.request.host()
    }

    fn client(&self) -> Option<IpAddr> {
        self.request.client()
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.request.header(name)
    }

    fn labels(&self) -> StreamLabels {
        self.view.stream_labels(self.request.path)
    }

    fn visit_label_sets(&self, visit: &mut dyn FnMut(&StreamLabels)) {
        self.view.label_sets(self.request.path).for_each(|labels| visit(&labels));
    }
}

/// Cuts a header value at a URL signature, which `Referer` or a proxy's copy of the URL may contain.
fn unsigned(value: &[u8]) -> &[u8] {
    memchr::memmem::find(value, signature::PARAMETER.as_bytes()).map_or(value, |at| &value[..at])
}

fn host(head: &request::Parts) -> Cow<'_, str> {
    let authority = head.uri.authority().map(|authority| authority.as_str());
    let authority = authority.or_else(|| head.headers.get(header::HOST)?.to_str().ok()).unwrap_or_default();
    normalize_host(authority)
}

/// Compares the host with a normalized one. Every request is compared, so the usual spellings are not normalized.
fn has_host(head: &request::Parts, normalized: &str) -> bool {
    let authority = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let authority = authority.or_else(|| Some(head.headers.get(header::HOST)?.as_bytes()));

    let is_usual = match authority.and_then(|authority| authority.strip_prefix(normalized.as_bytes())) {
        Some([]) => !normalized.contains(':'),
        Some([b':', port @ ..]) => port.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    is_usual || host(head) == normalized
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    #[test]
    fn a_policy_sees_no_signature() {
        assert_eq!(unsigned(b"https://a.example/s?signature=1.2.t3.4&live=sse"), b"https://a.example/s?");
    }

    #[test]
    fn the_host_is_normalized_and_has_no_credentials() {
        for (request, expected) in [
            (Request::get("/a"), ""),
            (Request::get("/a").header("host", "Streams.Example.:80"), "streams.example"),
            (Request::get("http://[::1]/a"), "[::1]"),
            (Request::get("http://[::1]:80/a"), "[::1]"),
            (Request::get("http://user:secret@a.example/a").header("host", "b.example"), "a.example"),
        ] {
            assert_eq!(host(&request.body(()).unwrap().into_parts().0), expected);
        }
    }

    #[test]
    fn comparing_a_host_agrees_with_normalizing_it() {
        let authorities = [
            "", ":80", "a", "a:", "a:80", "A.:80", "a.b", "ab:80", "a:1", "a:1:2", "a:1@b", "b", "[::1]",
            "[::1]:80",
        ];
        let heads = authorities
            .map(|authority| Request::get("/a").header("host", authority).body(()).unwrap().into_parts().0);

        for head in &heads {
            for other in heads.iter().map(host) {
                assert_eq!(has_host(head, &other), host(head) == other, "{head:?} and {other}");
            }
        }
    }
}
