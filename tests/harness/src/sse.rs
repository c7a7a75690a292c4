//! A reader of server-sent events. It parses them as browsers do, so it returns what a page would see.

use crate::raw::{Head, Raw, request};
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event type, which defaults to `message`.
    pub kind: String,
    /// The data lines, joined.
    pub data: String,
}

/// An event stream, read incrementally.
pub struct Events<S = TcpStream> {
    raw: Raw<S>,
    /// The response head.
    pub head: Head,
    text: Vec<u8>,
    ended: bool,
}

/// The result of reading up to a `control` event.
#[derive(Clone, Debug)]
pub struct Read {
    /// The data of each `data` event.
    pub data: Vec<String>,
    /// The last `control` event.
    pub control: Value,
}

impl Events {
    /// Requests `path`, which includes the query, from a node. Follows redirects.
    pub async fn open(base: &str, path: &str) -> Result<Events> {
        let mut base = base.to_owned();
        for _ in 0..3 {
            let events = Events::over(Raw::connect(&base).await?, path).await?;
            if events.head.status != 307 {
                return Ok(events);
            }
            let location = events.head.header("location").context("a 307 without Location")?;
            let target = location.strip_suffix(path).context("a redirect to another path")?;
            base = target.to_owned();
        }
        bail!("too many redirects for {path}")
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Events<S> {
    /// Requests `path` on an established connection, without following redirects.
    pub async fn over(mut raw: Raw<S>, path: &str) -> Result<Self> {
        raw.send(request("GET", path, &[("accept", "text/event-stream")], b"")).await?;
        let head = raw.head().await?;
        Ok(Events { raw, head, text: Vec::new(), ended: false })
    }

    /// The next event, or `None` if the response has ended cleanly.
    pub async fn next(&mut self) -> Result<Option<Event>> {
        ensure!(self.head.status == 200, "the response is not an event stream: {:?}", self.head);
        loop {
            if let Some(event) = take_event(&mut self.text)? {
                return Ok(Some(event));
            }
            if self.ended {
                ensure!(self.text.is_empty(), "the response ends within an event: {:?}", self.text);
                return Ok(None);
            }
            let more = self.raw.chunk().await?;
            self.ended = more.is_empty();
            self.text.extend(more);
        }
    }

    /// Whether the last chunk of the response has arrived.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Reads up to the first `control` event that matches.
    pub async fn until(&mut self, is: impl Fn(&Value) -> bool) -> Result<Read> {
        let mut data = Vec::new();
        loop {
            let event = self.next().await?.with_context(|| format!("the response ended after {data:?}"))?;
            match event.kind.as_str() {
                "data" => data.push(event.data),
                "control" => {
                    let control: Value = serde_json::from_str(&event.data)?;
                    if is(&control) {
                        return Ok(Read { data, control });
                    }
                }
                other => bail!("unexpected event type {other:?}: {event:?}"),
            }
        }
    }

    /// Reads until the stream is up to date.
    pub async fn up_to_date(&mut self) -> Result<Read> {
        self.until(|control| control["upToDate"] == true).await
    }
}

/// Removes the first event from the received `text`, if it is complete.
pub fn take_event(text: &mut Vec<u8>) -> Result<Option<Event>> {
    while let Some(end) = end_of_event(text) {
        let lines = String::from_utf8(text.drain(..end).collect()).context("an event is not UTF-8")?;
        if let Some(event) = parse(&lines) {
            return Ok(Some(event));
        }
    }
    Ok(None)
}

/// The length of the first event, including its final empty line. A line may end in CR, LF or both.
fn end_of_event(text: &[u8]) -> Option<usize> {
    let mut line = 0;
    let mut at = 0;
    while at < text.len() {
        let ends = match text[at] {
            b'\n' => 1,
            b'\r' if text.get(at + 1) == Some(&b'\n') => 2,
            // Whether an LF follows is not known yet.
            b'\r' if at + 1 == text.len() => return None,
            b'\r' => 1,
            _ => 0,
        };
        if ends > 0 {
            if at == line {
                return Some(at + ends);
            }
            line = at + ends;
        }
        at += ends.max(1);
    }
    None
}

/// Parses the lines of one event. Returns `None` if it has no data, as with comments.
fn parse(text: &str) -> Option<Event> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut kind, mut data) = ("message".to_owned(), None::<String>);
    for line in text.lines() {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => kind = value.to_owned(),
            "data" => match &mut data {
                Some(data) => {
                    data.push('\n');
                    data.push_str(value);
                }
                None => data = Some(value.to_owned()),
            },
            _ => {}
        }
    }
    data.map(|data| Event { kind, data })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_as_browsers_do() {
        let text = b":\n\nevent: data\rdata:a\r\ndata:  b\n\n";
        let comment = end_of_event(text).unwrap();
        assert_eq!((comment, parse(std::str::from_utf8(&text[..comment]).unwrap())), (3, None));
        let rest = &text[comment..];
        assert_eq!(end_of_event(rest), Some(rest.len()));
        assert_eq!(end_of_event(&rest[..rest.len() - 1]), None);
        let event = parse(std::str::from_utf8(rest).unwrap()).unwrap();
        assert_eq!((event.kind.as_str(), event.data.as_str()), ("data", "a\n b"));
    }
}
