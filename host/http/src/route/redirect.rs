//! Builds 307 responses. `Location` is the owner's advertised address plus the request target.

use crate::body::Body;
use crate::response;
use headwater_node_metadata::{Digest, NodeId};
use headwater_node_protocol::headers::names;
use headwater_node_protocol::hex;
use http::{HeaderValue, Response, StatusCode, header};

/// The redirect to `owner`, reached at `address`; `None` when the two do not make a header value.
pub(crate) fn redirect(
    owner: NodeId,
    address: &str,
    target: &str,
    policy: Option<Digest>,
) -> Option<Response<Body>> {
    let location = [address.trim_end_matches('/').as_bytes(), target.as_bytes()].concat();
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, HeaderValue::from_maybe_shared(bytes::Bytes::from(location)).ok()?);
    headers.insert(header::CACHE_CONTROL, response::NO_STORE);
    explain(&mut response, owner, policy);
    Some(response)
}

/// Adds headers naming the owner and the policy that placed or routed the request. Errors and responses that
/// already have them are left unchanged.
pub(crate) fn explain(response: &mut Response<Body>, owner: NodeId, policy: Option<Digest>) {
    if response.status().as_u16() < 400 {
        let headers = response.headers_mut();
        headers.entry(names::OWNER).or_insert_with(|| owner.0.into());
        headers.entry(names::POLICY).or_insert_with(|| short(policy));
    }
}

/// A policy's digest, short enough to read.
fn short(policy: Option<Digest>) -> HeaderValue {
    let Some(Digest(bytes)) = policy.filter(|policy| *policy != Digest::BUILTIN) else {
        return HeaderValue::from_static("native-rule");
    };
    let first = bytes[..6].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    HeaderValue::from_bytes(&hex::digits::<12>(first)).expect("hex digits are a header value")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_preserves_the_request_target() {
        for target in
            ["/a%20b?x=%26%3D&offset=-1", "/a%2Fb", "/%e2%82%ac?", "/日本?offset=now&live=sse", "/a/../b"]
        {
            let response = redirect(NodeId(2), "http://n2:4437", target, Some(Digest([0xab; 32]))).unwrap();
            let headers = response.headers();
            assert_eq!(response.status(), 307);
            assert_eq!(headers[header::LOCATION].as_bytes(), format!("http://n2:4437{target}").as_bytes());
            assert_eq!(headers[header::CACHE_CONTROL], "no-store");
            assert_eq!(headers["headwater-owner"], "2");
            assert_eq!(headers["headwater-policy"], "abababababab");
        }
        for native in [None, Some(Digest::BUILTIN)] {
            let response = redirect(NodeId(2), "http://n2:4437/", "/x", native).unwrap();
            assert_eq!(response.headers()[header::LOCATION], "http://n2:4437/x");
            assert_eq!(response.headers()["headwater-policy"], "native-rule");
        }
    }

    #[test]
    fn placing_policy_is_reported_over_forwarding_policy() {
        let mut response = response::empty(StatusCode::NO_CONTENT);
        explain(&mut response, NodeId(2), Some(Digest([1; 32])));
        explain(&mut response, NodeId(1), None);
        assert_eq!(response.headers()["headwater-owner"], "2");
        assert_eq!(response.headers()["headwater-policy"], "010101010101");
        let mut error = response::empty(StatusCode::NOT_FOUND);
        explain(&mut error, NodeId(1), None);
        assert!(error.headers().is_empty());
    }
}
