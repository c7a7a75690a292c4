//! Remembers the last requests of a test's own thread, to print them if it fails. Background load runs on other threads.

use crate::Response;
use anyhow::Result;
use std::cell::RefCell;
use std::collections::VecDeque;

const KEPT: usize = 12;
const BODY_BYTES: usize = 200;

thread_local! {
    /// `None` unless a test has started to record.
    static RECENT: RefCell<Option<VecDeque<String>>> = const { RefCell::new(None) };
}

pub(crate) fn start_recording() {
    RECENT.set(Some(VecDeque::new()));
}

pub(crate) fn record(method: &str, url: &str, body: &[u8], response: &Result<Response>) {
    RECENT.with_borrow_mut(|recent| {
        let Some(recent) = recent else { return };
        let outcome = match response {
            Ok(response) => format!("{} {}", response.status, excerpt(&response.body)),
            Err(error) => format!("{error:#}"),
        };

        if recent.len() == KEPT {
            recent.pop_front();
        }
        recent.push_back(format!("{method} {url} {} -> {outcome}", excerpt(body)));
    });
}

/// The recorded exchanges, oldest first. Ends the recording.
pub(crate) fn take() -> Vec<String> {
    RECENT.take().unwrap_or_default().into()
}

fn excerpt(body: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&body[..body.len().min(BODY_BYTES)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;
    use http::StatusCode;

    #[tokio::test]
    async fn the_last_requests_are_kept_with_their_outcomes() {
        start_recording();
        let client = Client::over(|_| Box::pin(async { anyhow::bail!("refused") }));
        for number in 0..KEPT {
            let _ = client.post(format!("http://node/{number}")).body("sent").send().await;
        }
        let response = Response {
            status: StatusCode::SERVICE_UNAVAILABLE,
            headers: Default::default(),
            body: "no quorum".into(),
            url: String::new(),
            hops: Vec::new(),
        };
        record("GET", "http://node/last", b"", &Ok(response));

        let recent = take();
        assert_eq!(recent.len(), KEPT);
        assert!(recent[0].starts_with(r#"POST http://node/1 "sent" -> "#) && recent[0].ends_with("refused"));
        assert_eq!(recent[KEPT - 1], r#"GET http://node/last "" -> 503 Service Unavailable "no quorum""#);
    }
}
