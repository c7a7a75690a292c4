//! The operations on one stream.

use crate::protocol::{
    CLOSE_AFTER, CLOSE_REASON, CLOSED, COPY, EARLIEST, EXPECTED_OFFSET, EXPIRES_AT, MAX_BODY, RETAIN_AGE,
    RETAIN_BYTES, SEQ, STREAM_TAG, TTL,
};
use crate::request::Request;
use crate::response::Response;
use crate::session::Session;
use crate::{CloseReason, Error, ErrorKind, History, Producer, Reader, Result};
use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header};
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A handle to a stream, from [`Client::stream`](crate::Client::stream). Cheap to clone.
///
/// An *offset* is an opaque token for a position in the stream. It can be stored and used later.
#[derive(Clone)]
pub struct Stream {
    pub(crate) session: Arc<Session>,
    pub(crate) path: Arc<str>,
    content_type: Arc<Mutex<Option<String>>>,
    /// Set if the handle is [pinned](Stream::pinned).
    tag: Option<Arc<OnceLock<HeaderValue>>>,
}

/// When a stream is deleted automatically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// Never.
    #[default]
    Never,
    /// After it has been idle for this many seconds, at least 1.
    Ttl(u64),
    /// At an RFC 3339 time, such as `2030-01-31T12:00:00Z`.
    At(String),
}

/// The result of [`Stream::head`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// The content type. `application/json` streams hold messages, and all others hold bytes.
    pub content_type: String,
    /// The offset of the next append.
    pub next_offset: String,
    /// The first offset that can be read, if the stream was trimmed.
    pub earliest_offset: Option<String>,
    /// Whether the stream is closed to appends.
    pub closed: bool,
    /// Why it was closed, unless that was an ordinary close.
    pub close_reason: Option<CloseReason>,
    /// The seconds without an append or a renewal after which the server closes it.
    pub close_after: Option<u64>,
    /// When the stream is deleted automatically.
    pub expiry: Expiry,
    /// When its data is trimmed automatically.
    #[doc(hidden)]
    pub retention: Retention,
}

/// The limits beyond which Headwater trims a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The age of the oldest data, in seconds.
    pub age: Option<u64>,
    /// The size of the data.
    pub bytes: Option<u64>,
}

/// The settings of [`Stream::create_with_options`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct CreateOptions {
    expiry: Expiry,
    close_after: Option<u64>,
    retention: Retention,
    is_copy: bool,
}

impl CreateOptions {
    /// When the stream is deleted automatically.
    pub fn expiry(self, expiry: Expiry) -> CreateOptions {
        CreateOptions { expiry, ..self }
    }

    /// Has the server close the stream as [abandoned](CloseReason::Abandoned) after this many seconds without an
    /// append or a [renewal](Stream::renew). From 1 s to 365 days. The data stays.
    pub fn close_after(self, seconds: u64) -> CreateOptions {
        CreateOptions { close_after: Some(seconds), ..self }
    }

    /// The settings for a copy of `source`. It gets no close timer, and no defaults.
    #[doc(hidden)]
    pub fn copy_of(source: &Metadata) -> CreateOptions {
        CreateOptions {
            expiry: source.expiry.clone(),
            close_after: None,
            retention: source.retention,
            is_copy: true,
        }
    }
}

/// The conditions and effects of [`Stream::append_with`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct AppendOptions {
    seq: Option<String>,
    expected_offset: Option<String>,
    close: bool,
    close_reason: Option<CloseReason>,
}

impl AppendOptions {
    /// Appends only if `seq` sorts after that of the previous append.
    pub fn seq(self, seq: impl Into<String>) -> AppendOptions {
        AppendOptions { seq: Some(seq.into()), ..self }
    }

    /// Appends only if the stream ends at `offset`.
    pub fn expected_offset(self, offset: impl Into<String>) -> AppendOptions {
        AppendOptions { expected_offset: Some(offset.into()), ..self }
    }

    /// Whether to close the stream in the same step.
    pub fn close(self, close: bool) -> AppendOptions {
        AppendOptions { close, ..self }
    }

    /// Closes the stream in the same step, as [stopped](CloseReason::Stopped) or [failed](CloseReason::Failed).
    pub fn close_reason(self, reason: CloseReason) -> AppendOptions {
        AppendOptions { close: true, close_reason: Some(reason), ..self }
    }
}

impl Stream {
    pub(crate) fn new(session: Arc<Session>, path: String) -> Stream {
        Stream { session, path: path.into(), content_type: Arc::default(), tag: None }
    }

    /// Binds the handle to the first stream that it creates or inspects. If another stream then takes the name,
    /// appends, renewals and closes fail with [`NotFound`](ErrorKind::NotFound).
    #[must_use]
    pub fn pinned(self) -> Stream {
        Stream { tag: Some(Arc::default()), ..self }
    }

    /// Returns a handle that is pinned to the stream that has the name now, if the server reveals its tag.
    pub(crate) async fn pinned_now(&self) -> Result<Stream> {
        if self.tag.is_some() {
            return Ok(self.clone());
        }

        let stream = self.clone().pinned();
        match self.session.send(&Request::new(Method::HEAD, &self.path)).await {
            Ok(response) => stream.pin_to(&response),
            // The caller's own request may be allowed, and otherwise gets an error with a body.
            Err(error) if error.is_refusal() => {}
            Err(error) => return Err(error),
        }
        Ok(stream)
    }

    fn pin_to(&self, response: &Response) {
        if let Some((tag, found)) = self.tag.as_ref().zip(response.headers.get(STREAM_TAG)) {
            tag.get_or_init(|| found.clone());
        }
    }

    /// A `POST` to `path`, which only the pinned stream accepts.
    pub(crate) fn post<'a>(&self, path: &'a str) -> Request<'a> {
        let mut request = Request::new(Method::POST, path);
        if let Some(tag) = self.tag.as_ref().and_then(|tag| tag.get()) {
            request.headers.insert(header::IF_MATCH, tag.clone());
        }
        request
    }

    /// Sets the content type for appends. Otherwise the first append looks it up.
    #[must_use]
    pub fn with_content_type(self, content_type: impl Into<String>) -> Stream {
        Stream { content_type: Arc::new(Mutex::new(Some(content_type.into()))), ..self }
    }

    /// The URL that the next request goes to: on the last known owner, or else on a configured node.
    pub fn url(&self) -> String {
        self.session.owners.route(&self.path).url
    }

    /// Creates the stream. Returns `false` if it already exists with the same settings.
    pub async fn create(&self, content_type: &str) -> Result<bool> {
        self.create_with(content_type, Expiry::Never).await
    }

    /// Like [`Stream::create`], with an expiry.
    pub async fn create_with(&self, content_type: &str, expiry: Expiry) -> Result<bool> {
        self.create_with_options(content_type, CreateOptions::default().expiry(expiry)).await
    }

    /// Like [`Stream::create`], with options.
    pub async fn create_with_options(&self, content_type: &str, options: CreateOptions) -> Result<bool> {
        Ok(self.try_create(content_type, options).await?.0)
    }

    /// Like [`Stream::create_with_options`], but also returns the content type as the first create has spelled it.
    #[doc(hidden)]
    pub async fn try_create(&self, content_type: &str, options: CreateOptions) -> Result<(bool, String)> {
        let mut request = Request::new(Method::PUT, &self.path);
        request.header(header::CONTENT_TYPE, content_type)?;
        match options.expiry {
            Expiry::Never => {}
            // A copy has the settings of its source, whatever they are.
            Expiry::Ttl(0) if !options.is_copy => {
                let message = format!("cannot create {}: a TTL of 0 would delete it at once", self.path);
                return Err(Error::input(message).hint("for no TTL, use `Expiry::Never`"));
            }
            Expiry::Ttl(seconds) => request.header(TTL, &seconds.to_string())?,
            Expiry::At(time) => request.header(EXPIRES_AT, &time)?,
        }
        for (name, limit) in [
            (RETAIN_AGE, options.retention.age),
            (RETAIN_BYTES, options.retention.bytes),
            (CLOSE_AFTER, options.close_after),
        ] {
            request.headers.extend(limit.map(|limit| (name, limit.into())));
        }
        if options.is_copy {
            request.header(COPY, "true")?;
        }
        let response = self.session.send(&request).await?;
        if options.close_after.is_some() && !response.headers.contains_key(CLOSE_AFTER) {
            let message = format!(
                "{} exists, but the server ignored its close timer; upgrade the node, or close the stream yourself",
                response.url
            );
            return Err(Error::new(ErrorKind::Unsupported, message));
        }

        self.pin_to(&response);
        *self.content_type.lock() = Some(content_type.to_owned());
        let stored_type = response.header(&header::CONTENT_TYPE).unwrap_or_default();
        Ok((response.status == StatusCode::CREATED, stored_type.to_owned()))
    }

    /// Returns the stream's metadata.
    pub async fn head(&self) -> Result<Metadata> {
        let response = self.session.send(&Request::new(Method::HEAD, &self.path)).await?;
        self.pin_to(&response);

        let number = |name| response.header(&name).and_then(|text| text.parse().ok());
        let ttl = number(TTL).map(Expiry::Ttl);
        let at = response.header(&EXPIRES_AT).map(|time| Expiry::At(time.to_owned()));
        Ok(Metadata {
            content_type: response.required_header(&header::CONTENT_TYPE)?.to_owned(),
            next_offset: response.next_offset()?,
            earliest_offset: response.header(&EARLIEST).map(str::to_owned),
            closed: response.is_closed(),
            close_reason: response.close_reason(),
            close_after: number(CLOSE_AFTER),
            expiry: ttl.or(at).unwrap_or_default(),
            retention: Retention { age: number(RETAIN_AGE), bytes: number(RETAIN_BYTES) },
        })
    }

    /// Appends up to 32 MiB, and returns the next offset once the data is durable. On a JSON stream, an array is
    /// a batch of messages.
    ///
    /// After an [`Interrupted`](crate::ErrorKind::Interrupted) or [`Unavailable`](crate::ErrorKind::Unavailable)
    /// error the data may have been stored. A [`Producer`] resolves that.
    pub async fn append(&self, data: impl Into<Bytes>) -> Result<String> {
        self.append_with(data, AppendOptions::default()).await
    }

    /// Like [`Stream::append`], with options. A condition that fails is a
    /// [`Conflict`](crate::ErrorKind::Conflict).
    pub async fn append_with(&self, data: impl Into<Bytes>, options: AppendOptions) -> Result<String> {
        let request = self.append_request(data.into(), options).await?;
        offset_after(&request, &self.session.send(&request).await?)
    }

    pub(crate) async fn append_request(&self, data: Bytes, options: AppendOptions) -> Result<Request<'_>> {
        let mut request = self.post(&self.path);
        request.body = data;
        check_size(&request.body)?;
        if !request.body.is_empty() {
            request.header(header::CONTENT_TYPE, &self.content_type().await?)?;
        } else if options.close {
            request.idempotent = options.seq.is_none() && options.expected_offset.is_none();
        } else {
            return Err(Error::input("nothing to append: the data is empty"));
        }
        let close = options.close.then(|| "true".to_owned());
        for (name, value) in [(SEQ, options.seq), (EXPECTED_OFFSET, options.expected_offset), (CLOSED, close)]
        {
            if let Some(value) = value {
                request.header(name, &value)?;
            }
        }
        if let Some(reason) = &options.close_reason {
            request.header(CLOSE_REASON, reason.as_str())?;
        }
        Ok(request)
    }

    /// Closes the stream to appends permanently, which ends its tails. Returns the final offset.
    pub async fn close(&self) -> Result<String> {
        Ok(self.close_with(None).await?.next_offset)
    }

    /// Deletes the data before an offset that the stream issued, and returns the earliest offset that can still
    /// be read. Later offsets stay valid, and repeating a trim has no effect.
    pub async fn trim(&self, before: &str) -> Result<String> {
        let path = format!("{}/__ds/trim", self.path);
        let mut request = self.post(&path);
        request.parameter("before", before);
        request.idempotent = true;
        let response = self.session.send(&request).await?;
        response.required_header(&EARLIEST).map(str::to_owned)
    }

    /// Deletes the stream and its data.
    pub async fn delete(&self) -> Result<()> {
        self.session.send(&Request::new(Method::DELETE, &self.path)).await.map(drop)
    }

    /// Reads from [`START`](crate::START) or an earlier offset to the current end of the stream.
    pub fn read(&self, offset: &str) -> Reader {
        Reader::catch_up(self.clone(), offset)
    }

    /// Reads from [`START`](crate::START), [`NOW`](crate::NOW) or an earlier offset, and waits for new data
    /// until the stream is closed. `NOW` is resolved before this returns.
    pub async fn tail(&self, offset: &str) -> Result<Reader> {
        Reader::live(self.clone(), offset).await
    }

    /// Reads the recent part of the stream, without the data before it.
    pub async fn read_history(&self, history: History) -> Result<Reader> {
        Reader::history(self.clone(), history, false).await
    }

    /// Like [`Stream::read_history`], and then waits for new data until the stream is closed.
    pub async fn tail_history(&self, history: History) -> Result<Reader> {
        if history.before.is_some() {
            return Err(Error::input(
                "cannot follow a history that ends before an offset: use `read_history`",
            ));
        }
        Reader::history(self.clone(), history, true).await
    }

    /// Starts a producer with a random id.
    ///
    /// A stream admits 10,000 producers per hour, so keep one for as long as there is data to send.
    pub async fn producer(&self) -> Result<Producer> {
        Ok(Producer::start(self.clone(), self.content_type().await?, None))
    }

    /// Starts a producer whose first append [fences](crate::ErrorKind::Fenced) those with the same id and a
    /// lower epoch. Each start needs a higher epoch, below 2<sup>53</sup>, such as the time in milliseconds.
    pub async fn named_producer(&self, id: &str, epoch: u64) -> Result<Producer> {
        Ok(Producer::start(self.clone(), self.content_type().await?, Some((id.to_owned(), epoch))))
    }

    async fn content_type(&self) -> Result<String> {
        let known = self.content_type.lock().clone();
        if let Some(content_type) = known {
            return Ok(content_type);
        }
        let content_type = self.head().await?.content_type;
        *self.content_type.lock() = Some(content_type.clone());
        Ok(content_type)
    }
}

/// The next offset in the successful response to an append.
pub fn offset_after(request: &Request<'_>, response: &Response) -> Result<String> {
    // Without data, the request may have found the stream closed already.
    if request.headers.contains_key(CLOSE_REASON)
        && !request.body.is_empty()
        && response.close_reason().is_none()
    {
        let message = format!(
            "{} stored the data and closed the stream, but ignored the close reason; upgrade the node",
            response.url
        );
        return Err(Error::new(ErrorKind::Unsupported, message));
    }
    response.next_offset()
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stream").field(&self.path).finish()
    }
}

pub fn check_size(record: &[u8]) -> Result<()> {
    if record.len() > MAX_BODY {
        return Err(Error::input(format!("the record exceeds the {} MiB limit", MAX_BODY >> 20)));
    }
    Ok(())
}
