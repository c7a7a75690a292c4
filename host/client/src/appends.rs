//! Appends to many streams with one request.

use crate::protocol::{MAX_BATCH_BODY, MAX_BATCH_ENTRIES};
use crate::request::Request;
use crate::response::Response;
use crate::retry::is_retryable;
use crate::session::Session;
use crate::stream::offset_after;
use crate::{AppendOptions, Error, ErrorKind, Result, Stream};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// A larger append gains nothing from a batch, and goes alone.
const MAX_ENTRY_BODY: usize = 64 << 10;
/// The bytes of a line beside its name and its other fields.
const LINE_OVERHEAD: usize = 16;

/// Appends to many streams that travel in one request, from [`Client::batch`](crate::Client::batch).
///
/// A batch is not atomic: each append has the effect and the result of [`Stream::append_with`].
///
/// ```no_run
/// # async fn example(client: headwater_client::Client) -> headwater_client::Result<()> {
/// let mut batch = client.batch();
/// for name in ["/sensors/1", "/sensors/2"] {
///     batch.append(&client.stream(name).with_content_type("application/json"), "21.5");
/// }
/// for result in batch.send().await {
///     println!("the next offset is {}", result?);
/// }
/// # Ok(())
/// # }
/// ```
#[must_use]
pub struct Batch {
    session: Arc<Session>,
    appends: Vec<(Stream, Bytes, AppendOptions)>,
}

impl Batch {
    pub(crate) fn new(session: Arc<Session>) -> Batch {
        Batch { session, appends: Vec::new() }
    }

    /// Adds an append to a stream of the same client.
    pub fn append(&mut self, stream: &Stream, data: impl Into<Bytes>) {
        self.append_with(stream, data, AppendOptions::default());
    }

    /// Like [`Batch::append`], with options.
    pub fn append_with(&mut self, stream: &Stream, data: impl Into<Bytes>, options: AppendOptions) {
        self.appends.push((stream.clone(), data.into(), options));
    }

    /// Sends the appends, and returns the next offset or the error of each, in their order.
    ///
    /// It takes several requests, one after another, if a stream occurs twice or the server's limits require it. If
    /// the server or a proxy refuses batches, each append is a request of its own.
    pub async fn send(self) -> Vec<Result<String>> {
        let mut results = BTreeMap::new();
        let mut group = Group::default();
        for (index, (stream, data, options)) in self.appends.iter().enumerate() {
            let request = if Arc::ptr_eq(&stream.session, &self.session) {
                stream.append_request(data.clone(), options.clone()).await
            } else {
                Err(Error::input(format!("cannot add {} to the batch of another client", stream.path)))
            };
            match request {
                Ok(request) => {
                    let entry = Entry::new(index, request);
                    if !group.has_room_for(&entry) {
                        results.extend(std::mem::take(&mut group).send(&self.session).await);
                    }
                    group.add(entry);
                }
                Err(error) => drop(results.insert(index, Err(error))),
            }
        }
        results.extend(group.send(&self.session).await);
        results.into_values().collect()
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("appends", &self.appends.len()).finish_non_exhaustive()
    }
}

struct Entry<'a> {
    index: usize,
    request: Request<'a>,
    /// The JSON members other than `stream`.
    fields: String,
    /// The room that it takes in a request. One that must go alone takes all of it.
    size: usize,
}

impl<'a> Entry<'a> {
    fn new(index: usize, request: Request<'a>) -> Entry<'a> {
        // After an empty segment, a relative name could begin with a slash and so name another stream.
        if request.body.len() > MAX_ENTRY_BODY || request.path.contains("//") {
            return Entry { index, request, fields: String::new(), size: MAX_BATCH_BODY };
        }
        let mut headers = Map::new();
        for (name, value) in &request.headers {
            headers.insert(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into());
        }
        let (key, body) = match str::from_utf8(&request.body) {
            Ok(text) => ("text", Value::from(text)),
            Err(_) => ("base64", Value::from(BASE64_STANDARD.encode(&request.body))),
        };
        let fields = format!(r#""headers":{},"{key}":{body}"#, Value::Object(headers));
        let size = fields.len() + request.path.len() + LINE_OVERHEAD;
        Entry { index, request, fields, size }
    }

    /// Turns the batch's response to this entry into its result. Without one, it has not been sent yet.
    async fn finish(&self, session: &Session, response: Option<Result<Response>>) -> Result<String> {
        // A single request can renew the token, and may be routed to another cluster by a proxy.
        let may_succeed_alone = |result: &Result<Response>| {
            is_retryable(&self.request, result)
                || result.as_ref().is_ok_and(|response| matches!(response.status.as_u16(), 401 | 403 | 404))
        };
        let response = match response {
            Some(result) if !may_succeed_alone(&result) => result?,
            _ => session.send(&self.request).await?,
        };
        if !response.status.is_success() {
            return Err(response.to_error(session.token.current().is_some()));
        }
        offset_after(&self.request, &response)
    }
}

/// The entries of one request. Their streams differ, so that a retry cannot reorder a stream's appends.
#[derive(Default)]
struct Group<'a> {
    entries: Vec<Entry<'a>>,
    paths: BTreeSet<&'a str>,
    size: usize,
}

impl<'a> Group<'a> {
    fn has_room_for(&self, entry: &Entry<'_>) -> bool {
        self.entries.len() < MAX_BATCH_ENTRIES
            && self.size + entry.size <= MAX_BATCH_BODY
            && !self.paths.contains(entry.request.path)
    }

    fn add(&mut self, entry: Entry<'a>) {
        self.paths.insert(entry.request.path);
        self.size += entry.size;
        self.entries.push(entry);
    }

    /// The deepest directory that has all streams, since a proxy may authorize by path.
    fn root(&self) -> &'a str {
        let Some((first, last)) = self.paths.first().zip(self.paths.last()) else { return "/" };
        let mut directories = first.rmatch_indices('/').map(|(at, _)| &first[..=at]);
        directories.find(|directory| last.starts_with(directory)).unwrap_or("/")
    }

    async fn send(self, session: &Session) -> Vec<(usize, Result<String>)> {
        let mut responses = match self.send_together(session).await {
            Ok(responses) => responses.into_iter(),
            Err(error) => {
                return self.entries.iter().map(|entry| (entry.index, Err(error.clone()))).collect();
            }
        };
        let mut results = Vec::new();
        for entry in &self.entries {
            results.push((entry.index, entry.finish(session, responses.next()).await));
        }
        results
    }

    /// Returns a response for each entry, or none at all if the entries should go alone.
    async fn send_together(&self, session: &Session) -> Result<Vec<Result<Response>>> {
        if self.entries.len() < 2 {
            return Ok(Vec::new());
        }
        let root = self.root();
        let mut body = String::with_capacity(self.size);
        for Entry { request, fields, .. } in &self.entries {
            let stream = Value::from(request.path.strip_prefix(root).unwrap_or(request.path));
            body.extend([r#"{"stream":"#, &stream.to_string(), ",", fields, "}\n"]);
        }
        let path = format!("{root}__ds/appends");
        let mut request = Request::new(Method::POST, &path);
        request.header(header::CONTENT_TYPE, "application/x-ndjson")?;
        request.body = body.into();
        match session.send(&request).await {
            Ok(response) => {
                session.batch_route.lock().clone_from(&path);
                Ok(self.split(&response, &path))
            }
            // If the proxy has the route, its 404 stands for a 502, and the appends may have been stored.
            Err(error) if error.is_unrouted() && *session.batch_route.lock() != path => Ok(Vec::new()),
            // Only a refusal shows that nothing was stored.
            Err(error) if error.is_refusal() => {
                if !matches!(error.status(), Some(401 | 404)) {
                    session.report_fallback(error);
                }
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    fn split(&self, response: &Response, path: &str) -> Vec<Result<Response>> {
        let lines = serde_json::Deserializer::from_slice(&response.body).into_iter::<ResultLine>();
        let mut lines: BTreeMap<_, _> = lines.map_while(Result::ok).map(|line| (line.index, line)).collect();
        let base = response.url.strip_suffix(path).unwrap_or_default();
        let mut responses = Vec::new();
        for (index, Entry { request, .. }) in self.entries.iter().enumerate() {
            let url = format!("{base}{}", request.path);
            responses.push(lines.remove(&index).and_then(|line| line.into_response(url)).ok_or_else(|| {
                let message = format!("{} returned no result for {}", response.url, request.path);
                Error::new(ErrorKind::Interrupted, message).hint("the append may have been stored")
            }));
        }
        responses
    }
}

#[derive(Deserialize)]
struct ResultLine {
    index: usize,
    status: u16,
    headers: BTreeMap<String, String>,
    problem: Option<Value>,
}

impl ResultLine {
    fn into_response(self, url: String) -> Option<Response> {
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers {
            headers.try_insert(HeaderName::try_from(name).ok()?, value.as_bytes().try_into().ok()?).ok()?;
        }
        let mut body = Bytes::new();
        if let Some(problem) = self.problem {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
            body = problem.to_string().into();
        }
        let status = StatusCode::from_u16(self.status).ok()?;
        Some(Response { status, url, headers, body, deferred: None, repeated: false, is_unrouted: false })
    }
}

#[cfg(test)]
mod tests {
    use crate::ErrorKind::{self, Closed, Interrupted, Unavailable};
    use crate::mock::{BREAK, Network, STORED};

    /// Appends to each of `names`. Returns the results, and the paths that the server has seen.
    async fn send(names: &[&str], script: &[&str]) -> (Vec<Result<String, ErrorKind>>, Vec<String>) {
        let network = Network::new();
        let requests = network.serve("a", script).await;
        let client = network.client().build().unwrap();
        let mut batch = client.batch();
        for name in names {
            batch.append(&client.stream(name).with_content_type("text/plain"), "x");
        }
        let results = batch.send().await.into_iter().map(|result| result.map_err(|error| error.kind()));
        let paths = requests.all().iter().map(|it| it.split(' ').nth(1).unwrap().to_owned()).collect();
        (results.collect(), paths)
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_entry_that_had_no_effect_is_sent_again() {
        let lines = r#"{"index":3,"status":503,"headers":{},"problem":{"code":"outcome-unknown"}}
            {"index":2,"status":503,"headers":{"retry-after":"1"},"problem":{}}
            {"index":1,"status":409,"headers":{"stream-closed":"true"},"problem":{}}
            {"index":0,"status":204,"headers":{"stream-next-offset":"7"}}"#;
        let names = ["/t/a/0", "/t/a1", "/t/a2", "/t/a3", "/t/a4"];
        let (results, paths) = send(&names, &[&format!("200 OK\r\n\r\n{lines}"), STORED]).await;
        assert_eq!(
            results,
            [Ok("7".into()), Err(Closed), Ok("1".into()), Err(Unavailable), Err(Interrupted)]
        );
        assert_eq!(paths, ["/t/__ds/appends", "/t/a2"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_batch_becomes_single_appends_in_order() {
        let (results, paths) = send(&["/a", "/b", "/a"], &["404 Not Found", STORED, STORED, STORED]).await;
        assert!(results.iter().all(Result::is_ok));
        assert_eq!(paths, ["/__ds/appends", "/a", "/b", "/a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_proxys_404_appends_go_alone_only_if_the_route_has_not_worked() {
        let results = r#"{"index":0,"status":204,"headers":{"stream-next-offset":"1"}}
            {"index":1,"status":204,"headers":{"stream-next-offset":"1"}}"#;
        let first = format!("200 OK\r\naccess-control-expose-headers: headwater-owner\r\n\r\n{results}");
        let script = [first.as_str(), "404 Not Found", STORED, STORED];
        let (results, paths) = send(&["/t/a", "/t/b", "/t/a", "/b"], &script).await;
        assert!(results.iter().all(Result::is_ok));
        assert_eq!(paths, ["/t/__ds/appends", "/__ds/appends", "/t/a", "/b"]);

        let (results, paths) = send(&["/a", "/b", "/a", "/b"], &script).await;
        assert_eq!(results[2..], [Err(Unavailable), Err(Unavailable)]);
        assert_eq!(paths, ["/__ds/appends", "/__ds/appends"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_without_a_response_is_not_repeated() {
        let (results, paths) = send(&["/a", "/b"], &[BREAK, STORED]).await;
        assert_eq!(results, [Err(Interrupted), Err(Interrupted)]);
        assert_eq!(paths, ["/__ds/appends"]);
    }
}
