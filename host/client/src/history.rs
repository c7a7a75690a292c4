//! The recent part of a stream.

use crate::request::Request;

/// What [`Stream::read_history`](crate::Stream::read_history) and
/// [`Stream::tail_history`](crate::Stream::tail_history) begin with.
///
/// ```no_run
/// # async fn example(room: headwater_client::Stream) -> headwater_client::Result<()> {
/// use headwater_client::History;
///
/// let newest = room.tail_history(History::last(50)).await?;
/// let older = room.read_history(History::last(50).before(newest.start_offset())).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct History {
    last: Option<u64>,
    since: Option<String>,
    pub(crate) before: Option<String>,
}

impl History {
    /// The last messages of a JSON stream, or lines of a text stream: at least one, and at most 64 MiB.
    pub fn last(count: u64) -> History {
        History { last: Some(count), since: None, before: None }
    }

    /// Everything accepted from an RFC 3339 time on, such as `2030-01-31T12:00:00Z`. It may begin up to a second
    /// early.
    pub fn since(time: impl Into<String>) -> History {
        History { last: None, since: Some(time.into()), before: None }
    }

    /// Keeps only the last `count` messages or lines.
    pub fn at_most(self, count: u64) -> History {
        History { last: Some(count), ..self }
    }

    /// Ends at `offset` instead of the end of the stream. To page backwards, pass the previous
    /// [`Reader::start_offset`](crate::Reader::start_offset).
    pub fn before(self, offset: impl Into<String>) -> History {
        History { before: Some(offset.into()), ..self }
    }

    /// Adds the parameters that select the start.
    pub(crate) fn select_start(&self, request: &mut Request<'_>) {
        if let Some(count) = self.last {
            request.parameter("tail", &count.to_string());
        }
        if let Some(time) = &self.since {
            request.parameter("since", time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{Network, stream};

    #[tokio::test(start_paused = true)]
    async fn a_node_that_ignores_the_selection_is_an_error() {
        let network = Network::new();
        let requests = network.serve("a", &["200 OK\r\nstream-next-offset: 1\r\n\r\neverything"]).await;
        let history = History::since("2030-01-31T12:00:00+02:00");
        let error = stream(network.client()).read_history(history).await.unwrap_err();
        assert!(error.to_string().contains("upgrade"), "{error}");
        assert!(requests.all()[0].contains("since=2030-01-31T12:00:00%2B02:00"), "{:?}", requests.all());
    }
}
