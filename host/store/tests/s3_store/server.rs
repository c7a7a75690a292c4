//! A minimal S3 server with scripted faults.

use headwater_node_env::Env;
use headwater_node_store::testing::allow_hedges;
use headwater_node_store::{Kind, Store};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A scripted fault. Each applies to one request of its kind: PUT, GET, LIST or DELETE.
pub enum Scripted {
    /// Returns this response without performing the request.
    Refuse(&'static str, &'static str, &'static str),
    /// Performs the request, then returns this response.
    DoThen(&'static str, &'static str),
    /// Performs the request, then closes the connection.
    DoThenHangUp(&'static str),
    /// Performs the request and never responds.
    DoThenStall(&'static str),
    /// Sends the response headers and never the body.
    StallBody(&'static str),
}

/// Faults of listings. A page holds two entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quirk {
    #[default]
    None,
    /// The second page comes twice.
    Repeats,
    /// The newest objects are missing.
    Hides,
    /// Includes objects whose names merely share the prefix.
    Strangers,
    /// The second page always fails.
    Breaks,
}

#[derive(Default)]
pub struct Server {
    pub endpoint: String,
    pub objects: BTreeMap<String, Vec<u8>>,
    pub script: VecDeque<Scripted>,
    pub seen: Vec<String>,
    pub quirk: Quirk,
    /// Puts of objects with this name suffix are rejected.
    pub refused: Option<String>,
    /// How many reads get a gateway's response, and that response.
    pub hidden: (usize, &'static str),
    /// Objects of this size exceed the quota.
    pub quota: Option<usize>,
    /// The number of access keys issued. Once there is one, only the last few are valid.
    pub keys: usize,
    /// No key is valid, and none is issued.
    pub revoked: bool,
    /// No key or session is issued, but the earlier ones stay valid.
    pub is_issuer_down: bool,
    pub used: BTreeSet<String>,
    /// Bulk deletes get this status and have no effect.
    pub bulk_status: Option<&'static str>,
    /// A create checks its condition some time before it writes.
    pub racy: bool,
    /// Speaks the XML API of Google Cloud Storage.
    pub is_google: bool,
    /// Is the directory bucket [`EXPRESS_BUCKET`], which requires a session and lists in reverse order.
    pub is_express: bool,
    /// When each key was last written. If set, a key accepts one write per second.
    pub written: Option<BTreeMap<String, Duration>>,
    /// If set, responses carry a version, and a read of that version gets this status.
    pub version_status: Option<&'static str>,
}

static CLOCK: LazyLock<Env> = LazyLock::new(Env::real);
const BUCKET: &str = "/bucket/";
pub const EXPRESS_BUCKET: &str = "bucket--use1-az4--x-s3";
const SESSION: &[u8] = b"<CreateSessionResult><Credentials><SessionToken>session-token</SessionToken>\
    <SecretAccessKey>secret</SecretAccessKey><AccessKeyId>session</AccessKeyId>\
    <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></CreateSessionResult>";
pub const CREDENTIALS: &str = "/credentials";

impl Server {
    fn respond(&mut self, kind: &str, target: &str, create: bool, body: Vec<u8>) -> (&'static str, Vec<u8>) {
        if let (Some(written), "PUT" | "DELETE") = (&mut self.written, kind) {
            let now = CLOCK.clock.monotonic();
            if written.get(target).is_some_and(|last| now < *last + Duration::from_secs(1)) {
                return ("429 Too Many Requests", Vec::new());
            }
            written.insert(target.to_owned(), now);
        }
        if let Some(status) = self.version_status.filter(|_| target.ends_with("=version-1")) {
            return (status, Vec::new());
        }

        match kind {
            "PUT" if self.refused.as_ref().is_some_and(|end| target.ends_with(end)) => {
                ("503 Slow Down", Vec::new())
            }
            "PUT" if self.quota.is_some_and(|quota| body.len() >= quota) => {
                ("403 Forbidden", b"<Error><Code>QuotaExceeded</Code></Error>".to_vec())
            }
            "GET" if self.hidden.0 > 0 => {
                self.hidden.0 -= 1;
                (self.hidden.1, b"<html>A page of the gateway".to_vec())
            }
            "PUT" if create && self.objects.contains_key(target) => ("412 Precondition Failed", Vec::new()),
            "PUT" => {
                self.objects.insert(target.to_owned(), body);
                ("200 OK", Vec::new())
            }
            "GET" if target.ends_with("?session") && self.is_issuer_down => {
                ("500 Internal Error", Vec::new())
            }
            "GET" if target.ends_with("?session") => ("200 OK", SESSION.to_vec()),
            "LIST" => self.list(target),
            "HEAD" if !self.objects.contains_key(target) => ("404 Not Found", Vec::new()),
            "GET" => match self.objects.get(target) {
                Some(object) => ("200 OK", object.clone()),
                None => ("404 Not Found", Vec::new()),
            },
            "DELETE" if !target.contains("?delete") => {
                self.objects.remove(target);
                ("204 No Content", Vec::new())
            }
            "DELETE" => {
                if let Some(status) = self.bulk_status {
                    return (status, Vec::new());
                }
                let body = String::from_utf8_lossy(&body).into_owned();
                let mut deleted = String::new();
                for key in body.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next()) {
                    self.objects.remove(&format!("{BUCKET}{key}"));
                    deleted.push_str(&format!("<Deleted><Key>{key}</Key></Deleted>"));
                }
                ("200 OK", format!("<DeleteResult>{deleted}</DeleteResult>").into_bytes())
            }
            _ => ("501 Not Implemented", Vec::new()),
        }
    }

    fn list(&self, target: &str) -> (&'static str, Vec<u8>) {
        let query = target.split_once('?').map_or("", |(_, query)| query).replace("%2f", "/");
        let value = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let prefix = value("prefix").unwrap_or_default();
        let page: usize = value("continuation-token").and_then(|page| page.parse().ok()).unwrap_or(0);
        let prefix = match self.quirk {
            Quirk::Strangers => prefix.trim_end_matches('/'),
            _ => prefix,
        };

        let names = self.objects.keys().filter_map(|name| name.strip_prefix(BUCKET));
        let mut names: Vec<&str> = names.filter(|name| name.starts_with(prefix)).collect();
        if self.quirk == Quirk::Hides {
            names.truncate(names.len() / 2);
        }
        if self.is_express {
            if !prefix.ends_with('/') {
                return ("400 Bad Request", Vec::new());
            }
            names.reverse();
        }

        let mut pages: Vec<&[&str]> = names.chunks(2).collect();
        if self.quirk == Quirk::Repeats && pages.len() > 1 {
            pages.insert(1, pages[1]);
        }
        if self.quirk == Quirk::Breaks && page == 1 {
            return ("503 Slow Down", Vec::new());
        }

        let object = |name: &&str| {
            format!(
                "<Contents><Key>{name}</Key><Size>1</Size><ETag>1</ETag>\
                 <LastModified>2026-12-01T00:00:00.000Z</LastModified></Contents>"
            )
        };
        let listed: String = pages.get(page).into_iter().flat_map(|page| page.iter()).map(object).collect();
        let more = page + 1 < pages.len();
        let next = format!("<NextContinuationToken>{}</NextContinuationToken>", page + 1);
        let next = if more { next } else { String::new() };
        ("200 OK", format!("<ListBucketResult>{listed}{next}</ListBucketResult>").into_bytes())
    }

    /// Issues an access key that is about to expire.
    fn credentials(&mut self) -> (&'static str, Vec<u8>) {
        if self.revoked {
            return ("403 Forbidden", Vec::new());
        }
        if self.is_issuer_down {
            return ("500 Internal Error", Vec::new());
        }
        self.keys += 1;
        let key = format!(
            r#"{{"AccessKeyId":"key{}","SecretAccessKey":"secret","Token":"token","Expiration":"2026-01-01T00:00:00Z"}}"#,
            self.keys
        );
        ("200 OK", key.into_bytes())
    }

    fn lets_in(&mut self, authorization: &str) -> bool {
        let key = authorization.split("credential=").nth(1).and_then(|rest| rest.split('/').next());
        let key = key.unwrap_or_default().to_owned();
        let number: usize = key.strip_prefix("key").and_then(|number| number.parse().ok()).unwrap_or(0);
        self.used.insert(key);
        !self.revoked && (self.keys == 0 || number + 8 > self.keys)
    }
}

/// The kind of a request, as scripts name it.
fn kind_of(method: &str, target: &str) -> String {
    match method {
        "GET" if target.contains("list-type=2") => "LIST".to_owned(),
        "POST" if target.contains("?delete") => "DELETE".to_owned(),
        method => method.to_owned(),
    }
}

/// Serves one connection, request by request.
async fn serve(
    mut stream: Box<dyn headwater_node_env::Connection>,
    server: Arc<Mutex<Server>>,
) -> Option<()> {
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.ok()?);
        }
        let head = String::from_utf8(head).ok()?.to_ascii_lowercase();
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let length: usize = header("content-length:").and_then(|length| length.parse().ok()).unwrap_or(0);
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.ok()?;

        let mut first = head.split(' ');
        let method = first.next()?.to_ascii_uppercase();
        let path = first.next()?.replace(EXPRESS_BUCKET, "bucket");
        let authorization = header("authorization:").unwrap_or_default();
        let has_session = authorization.contains("credential=session/")
            && header("x-amz-s3session-token:") == Some("session-token");
        let kind = kind_of(&method, &path);
        // Google's client also encodes the slashes of a name.
        let (mut create, path) = match server.lock().is_ok_and(|server| server.is_google) {
            true => (header("x-goog-if-generation-match:") == Some("0"), path.replace("%2f", "/")),
            false => (header("if-none-match:") == Some("*"), path),
        };
        if create && server.lock().is_ok_and(|server| server.racy && !server.objects.contains_key(&path)) {
            Env::real().clock.sleep(Duration::from_millis(200)).await;
            create = false;
        }

        let mut stalls = false;
        let mut responds = true;
        let (status, extra, answer) = {
            let mut server = server.lock().expect("not poisoned");
            server.seen.push(format!("{kind} {path}"));
            let scripted = server.script.front().is_some_and(|next| match next {
                Scripted::Refuse(of, ..)
                | Scripted::DoThen(of, _)
                | Scripted::DoThenHangUp(of)
                | Scripted::DoThenStall(of)
                | Scripted::StallBody(of) => *of == kind,
            });
            let next = if scripted { server.script.pop_front() } else { None };
            if path == CREDENTIALS {
                let (status, answer) = server.credentials();
                (status, "", answer)
            } else if !server.lets_in(authorization)
                || server.is_express && has_session == path.ends_with("?session")
            {
                ("403 Forbidden", "", Vec::new())
            } else if let Some(Scripted::Refuse(_, status, extra)) = next {
                (status, extra, Vec::new())
            } else {
                let (status, answer) = server.respond(&kind, &path, create, body);
                match next {
                    Some(Scripted::DoThen(_, status)) => (status, "", Vec::new()),
                    Some(Scripted::StallBody(_)) => {
                        stalls = true;
                        (status, "", answer)
                    }
                    Some(Scripted::DoThenStall(_)) => {
                        responds = false;
                        (status, "", answer)
                    }
                    Some(_) => return None,
                    None => (status, "", answer),
                }
            }
        };
        if !responds {
            continue;
        }

        let length = answer.len();
        let version = match server.lock().is_ok_and(|server| server.version_status.is_some()) {
            true => "x-amz-version-id: version-1\r\nx-goog-generation: version-1\r\n",
            false => "",
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nETag: \"1\"\r\n\
             Last-Modified: Tue, 01 Dec 2026 00:00:00 GMT\r\n{version}{extra}\r\n"
        );
        stream.write_all(head.as_bytes()).await.ok()?;
        if !stalls {
            stream.write_all(&answer).await.ok()?;
        }
    }
}

/// A store on this server, with these credentials added to the common settings.
pub async fn setup(
    credentials: impl FnOnce(&str) -> Vec<(&'static str, String)>,
) -> (Store, Arc<Mutex<Server>>) {
    let env = Env::real();
    let listener = env.net.bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
    let endpoint = format!("http://{}", listener.local());
    let server = Arc::new(Mutex::new(Server::default()));
    let shared = server.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, shared.clone()));
        }
    });
    server.lock().expect("not poisoned").endpoint = endpoint.clone();
    let credentials = credentials(&endpoint);
    (open(endpoint, credentials, env), server)
}

/// The store as one process sees it.
pub fn open(endpoint: String, credentials: Vec<(&'static str, String)>, env: Env) -> Store {
    open_bucket("bucket", endpoint, credentials, env)
}

/// Like [`open`], under another name of the bucket.
pub fn open_bucket(
    name: &str,
    endpoint: String,
    credentials: Vec<(&'static str, String)>,
    env: Env,
) -> Store {
    let mut settings = credentials;
    settings.extend([
        // Without credentials, the client would contact the real instance metadata service.
        ("AWS_METADATA_ENDPOINT", endpoint.clone()),
        ("AWS_ENDPOINT", endpoint),
        ("AWS_ALLOW_HTTP", "true".to_owned()),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("PATH", "ignored".to_owned()),
    ]);
    let settings = settings.into_iter().map(|(name, value)| (name.to_owned(), value));
    let store = Store::open_with(&format!("s3://{name}/some/prefix"), env, settings).expect("opened");
    assert_eq!(store.kind(), Kind::S3);
    // A busy machine would cause hedges, which would take the scripted responses.
    allow_hedges(&store, false);
    store
}

/// Scripts the responses to the next requests.
pub fn script(server: &Mutex<Server>, script: impl IntoIterator<Item = Scripted>) {
    server.lock().expect("not poisoned").script.extend(script);
}
