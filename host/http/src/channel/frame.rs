//! Encodes the requests and responses of a channel. Pure.
//!
//! A *field* is a length in 4 bytes, followed by that many bytes. A frame is a field that contains an id in 8 bytes
//! and further fields: the request target or the status, the body, and the name and value of each header. Numbers
//! are little-endian.

use crate::request::forwarded::CLIENT;
use bytes::{Buf, Bytes, BytesMut};
use headwater_node_protocol::headers::names;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};

/// Well above the limits on a request's head and on a batched body.
const MAX_FRAME: usize = 1 << 20;
const LENGTH: usize = size_of::<u32>();
const ID: usize = size_of::<u64>();
/// Room for the usual headers of an append or of its response.
const USUAL_HEADERS: usize = 12;
/// Every append or response has these non-standard names, and parsing one would allocate.
static USUAL_NAMES: [HeaderName; 4] = [names::REQUEST_ID, CLIENT, names::TIME_LEFT, names::NEXT_OFFSET];

/// Bytes that [`put`] did not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed frame in a batch of forwarded appends")]
pub(crate) struct Malformed;

/// Appends a frame to `output`. `start` is the request target or the status.
pub(crate) fn put<'a>(
    output: &mut Vec<u8>,
    id: u64,
    start: &str,
    headers: impl IntoIterator<Item = (&'a HeaderName, &'a HeaderValue)>,
    body: &[u8],
) {
    let begin = output.len();
    output.extend_from_slice(&[0; LENGTH]);
    output.extend_from_slice(&id.to_le_bytes());
    put_field(output, start.as_bytes());
    put_field(output, body);
    for (name, value) in headers {
        put_field(output, name.as_str().as_bytes());
        put_field(output, value.as_bytes());
    }
    let length = encode_length(output.len() - begin - LENGTH);
    output[begin..begin + LENGTH].copy_from_slice(&length);
}

fn put_field(output: &mut Vec<u8>, bytes: &[u8]) {
    output.extend_from_slice(&encode_length(bytes.len()));
    output.extend_from_slice(bytes);
}

fn encode_length(length: usize) -> [u8; LENGTH] {
    u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes()
}

fn decode_length(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk().map(|length| u32::from_le_bytes(*length) as usize)
}

fn take_field<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let length = decode_length(input).ok_or(Malformed)?;
    let (field, rest) = input[LENGTH..].split_at_checked(length).ok_or(Malformed)?;
    *input = rest;
    Ok(field)
}

fn decode_name(bytes: &[u8]) -> Result<HeaderName, Malformed> {
    match USUAL_NAMES.iter().find(|name| name.as_str().as_bytes() == bytes) {
        Some(name) => Ok(name.clone()),
        None => HeaderName::from_bytes(bytes).map_err(|_| Malformed),
    }
}

/// Splits a body into frames, wherever its chunks end.
#[derive(Default)]
pub(crate) struct Frames {
    unread: Bytes,
}

impl Frames {
    /// Adds the next chunk. It is copied only if it continues a frame.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        if self.unread.is_empty() {
            self.unread = chunk;
        } else {
            let mut joined = BytesMut::from(std::mem::take(&mut self.unread));
            joined.extend_from_slice(&chunk);
            self.unread = joined.freeze();
        }
    }

    /// Takes the next frame, if it is complete.
    pub(crate) fn pop(&mut self) -> Result<Option<Frame>, Malformed> {
        match decode_length(&self.unread) {
            Some(length) if !(ID..=MAX_FRAME).contains(&length) => Err(Malformed),
            Some(length) if LENGTH + length <= self.unread.len() => {
                self.unread.advance(LENGTH);
                let id = self.unread.get_u64_le();
                Ok(Some(Frame { id, fields: self.unread.split_to(length - ID) }))
            }
            _ => Ok(None),
        }
    }
}

/// One request or response. Decoding copies it, so that a slow append does not keep its whole batch in memory.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Pairs a response with its request.
    pub id: u64,
    fields: Bytes,
}

impl Frame {
    /// Decodes an append.
    pub(crate) fn request(&self) -> Result<Request<Bytes>, Malformed> {
        let (target, headers, body) = self.decode()?;
        let (mut head, ()) = Request::new(()).into_parts();
        head.uri = PathAndQuery::try_from(target).map_err(|_| Malformed)?.into();
        (head.method, head.version, head.headers) = (Method::POST, Version::HTTP_2, headers);
        Ok(Request::from_parts(head, body))
    }

    /// Decodes the response to an append.
    pub(crate) fn response(&self) -> Result<Response<Bytes>, Malformed> {
        let (status, headers, body) = self.decode()?;
        let (mut head, ()) = Response::new(()).into_parts();
        (head.status, head.headers) = (StatusCode::from_bytes(status).map_err(|_| Malformed)?, headers);
        Ok(Response::from_parts(head, body))
    }

    fn decode(&self) -> Result<(&[u8], HeaderMap, Bytes), Malformed> {
        let mut input = &self.fields[..];
        let start = take_field(&mut input)?;
        let body = take_field(&mut input)?;
        let mut headers = HeaderMap::with_capacity(USUAL_HEADERS);
        while !input.is_empty() {
            let name = decode_name(take_field(&mut input)?)?;
            let value = HeaderValue::from_bytes(take_field(&mut input)?).map_err(|_| Malformed)?;
            headers.try_append(name, value).map_err(|_| Malformed)?;
        }
        Ok((start, headers, Bytes::copy_from_slice(body)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn headers() -> impl Strategy<Value = HeaderMap> {
        let header = ("[a-c]|content-type|x-request-id|headwater-client", "[ -~\té]{0,20}").prop_map(
            |(name, value)| {
                (HeaderName::try_from(name).unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap())
            },
        );
        vec(header, 0..20).prop_map(HeaderMap::from_iter)
    }

    proptest! {
        #[test]
        fn requests_survive_any_chunking(
            sent in vec((any::<u64>(), "/[a-z/%é]{0,9}(\\?[a-z=]{1,5})?", headers(), vec(any::<u8>(), 0..99)), 0..9),
            chunk in 1..400usize,
        ) {
            let mut bytes = Vec::new();
            for (id, target, headers, body) in &sent {
                put(&mut bytes, *id, target, headers, body);
            }
            let (mut frames, mut received) = (Frames::default(), Vec::new());
            for chunk in bytes.chunks(chunk) {
                frames.push(Bytes::copy_from_slice(chunk));
                while let Some(frame) = frames.pop().unwrap() {
                    let (head, body) = frame.request().unwrap().into_parts();
                    received.push((frame.id, head.uri.to_string(), head.headers, body.to_vec()));
                }
            }
            prop_assert_eq!(received, sent);
        }
    }

    #[test]
    fn the_encoding_is_pinned() {
        let mut bytes = Vec::new();
        put(&mut bytes, 7, "409", [(&HeaderName::from_static("a"), &HeaderValue::from_static("b"))], b"no");
        assert_eq!(bytes, b"\x1f\0\0\0\x07\0\0\0\0\0\0\0\x03\0\0\x00409\x02\0\0\0no\x01\0\0\0a\x01\0\0\0b");
    }

    #[test]
    fn an_impossible_length_is_rejected_before_the_frame_arrives() {
        for length in [ID - 1, MAX_FRAME + 1] {
            let mut frames = Frames::default();
            frames.push(Bytes::copy_from_slice(&encode_length(length)));
            assert_eq!(frames.pop().unwrap_err(), Malformed);
        }
    }
}
