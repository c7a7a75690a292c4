//! Recognizes an `EventSource` in an HTTP/1 head that hyper may never get, because a 503 would close it for good. Pure.

use crate::capacity::ALLOWANCE;
use crate::request::{is_event_source, wants_events};
use http::{Request, header, request};

/// The first [`ALLOWANCE`] bytes of a head.
#[derive(Default)]
pub(crate) struct HeadPrefix {
    bytes: Vec<u8>,
    /// Replaces the bytes once they are all there. It says whether the request is an SSE read.
    wants_events: Option<bool>,
}

impl HeadPrefix {
    #[cold]
    pub(crate) fn push(&mut self, input: &[u8]) {
        if self.wants_events.is_some() {
            return;
        }

        let room = ALLOWANCE - self.bytes.len();
        self.bytes.extend_from_slice(&input[..input.len().min(room)]);
        if self.bytes.len() == ALLOWANCE {
            let bytes = std::mem::take(&mut self.bytes);
            self.wants_events = Some(parse(&bytes).is_some_and(|head| wants_events(&head)));
        }
    }

    /// Whether further input makes no difference.
    pub(crate) fn is_complete(&self) -> bool {
        self.wants_events.is_some() || ends_head(&self.bytes)
    }

    /// Any SSE read with a longer head counts, because its `Accept` may come later.
    pub(crate) fn is_event_source(&self) -> bool {
        self.wants_events.unwrap_or_else(|| parse(&self.bytes).is_some_and(|head| is_event_source(&head)))
    }
}

/// Whether `input` has the empty line that ends a head.
pub(crate) fn ends_head(input: &[u8]) -> bool {
    let mut lines = memchr::memchr_iter(b'\n', input).map(|end| &input[end + 1..]);
    lines.any(|line| line.starts_with(b"\r\n") || line.starts_with(b"\n"))
}

/// The method, the target and `Accept`.
fn parse(head: &[u8]) -> Option<request::Parts> {
    let text = String::from_utf8_lossy(head);
    let mut lines = text.trim_start().lines().take_while(|line| !line.is_empty());
    let mut words = lines.next()?.split(' ');
    let mut request = Request::builder().method(words.next()?).uri(words.next()?);

    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("accept") {
            request = request.header(header::ACCEPT, value.trim().as_bytes());
        }
    }
    Some(request.body(()).ok()?.into_parts().0)
}
