//! A webhook receiver that records requests and sends configurable responses.

use crate::{eventually, ports};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};

/// A received request.
#[derive(Clone, Debug)]
pub struct Call {
    /// The body.
    pub body: Value,
    /// The `Webhook-Signature` header.
    pub signature: String,
}

struct Script {
    status: StatusCode,
    location: Option<String>,
    body: Value,
    calls: Vec<Call>,
}

/// A receiver on loopback.
pub struct Receiver {
    port: u16,
    tls: Option<TlsAcceptor>,
    script: Arc<Mutex<Script>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Receiver {
    /// Starts a receiver that responds 200 with this body.
    pub async fn start(body: Value) -> Result<Receiver> {
        Receiver::listen(body, None).await
    }

    /// Like [`Receiver::start`], over TLS with a certificate for `localhost`.
    pub async fn start_secure(body: Value, certificate: &Certificate) -> Result<Receiver> {
        Receiver::listen(body, Some(certificate.acceptor()?)).await
    }

    async fn listen(body: Value, tls: Option<TlsAcceptor>) -> Result<Receiver> {
        let script = Script { status: StatusCode::OK, location: None, body, calls: Vec::new() };
        let script = Arc::new(Mutex::new(script));
        let receiver = Receiver { port: ports::reserve(), tls, script, task: Mutex::new(None) };
        receiver.accept().await?;
        Ok(receiver)
    }

    /// The webhook URL.
    pub fn url(&self) -> String {
        match self.tls {
            Some(_) => format!("https://localhost:{}/hook", self.port),
            None => format!("http://127.0.0.1:{}/hook", self.port),
        }
    }

    /// Sets the status and the optional `Location` of later responses.
    pub fn respond_with(&self, status: u16, location: Option<String>) {
        let mut script = held(&self.script);
        script.status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        script.location = location;
    }

    async fn accept(&self) -> Result<()> {
        let listen = || async { Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await?) };
        let listener = eventually("the receiver's port", listen).await?;
        let (script, tls) = (self.script.clone(), self.tls.clone());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (script, tls) = (script.clone(), tls.clone());
                connections.spawn(async move {
                    match tls {
                        None => serve(stream, script).await,
                        Some(tls) => {
                            if let Ok(stream) = tls.accept(stream).await {
                                serve(stream, script).await;
                            }
                        }
                    }
                });
            }
        });
        *held(&self.task) = Some(task);
        Ok(())
    }

    /// The requests received so far.
    pub fn calls(&self) -> Vec<Call> {
        held(&self.script).calls.clone()
    }

    /// Waits for the first request that matches.
    pub async fn wait_for(&self, what: &str, fits: impl Fn(&Call) -> bool) -> Result<Call> {
        eventually(what, || async {
            let calls = self.calls();
            calls
                .iter()
                .find(|call| fits(call))
                .cloned()
                .with_context(|| format!("{} calls received", calls.len()))
        })
        .await
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        if let Some(task) = held(&self.task).take() {
            task.abort();
        }
    }
}

/// A certificate for `localhost`, created with `openssl`.
pub struct Certificate {
    dir: PathBuf,
}

const REQUEST: &str = "[req]\ndistinguished_name = name\nx509_extensions = more\nprompt = no\n\
                       [name]\nCN = localhost\n[more]\nsubjectAltName = DNS:localhost\n";

impl Certificate {
    /// Creates a certificate in this directory.
    pub fn make(dir: &Path) -> Result<Certificate> {
        let certificate = Certificate { dir: dir.to_owned() };
        std::fs::write(dir.join("request.cnf"), REQUEST)?;
        let mut command = Command::new("openssl");
        command.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]);
        command.args([
            "-days",
            "2",
            "-config",
            "request.cnf",
            "-keyout",
            "key.pem",
            "-out",
            "certificate.pem",
        ]);
        let made = command.current_dir(dir).output().context("run openssl")?;
        ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
        Ok(certificate)
    }

    /// The certificate file, for clients to trust.
    pub fn file(&self) -> PathBuf {
        self.dir.join("certificate.pem")
    }

    fn acceptor(&self) -> Result<TlsAcceptor> {
        let certificate = CertificateDer::from_pem_file(self.file())?;
        let key = PrivateKeyDer::from_pem_file(self.dir.join("key.pem"))?;
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(rustls::DEFAULT_VERSIONS)?
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, script: Arc<Mutex<Script>>) {
    let service = service_fn(move |request| take(script.clone(), request));
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

async fn take(
    script: Arc<Mutex<Script>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let signature = head.headers.get("webhook-signature").and_then(|it| it.to_str().ok());
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let mut script = held(&script);
    script.calls.push(Call { body, signature: signature.unwrap_or_default().to_owned() });
    let mut response = Response::new(Full::new(Bytes::from(script.body.to_string())));
    *response.status_mut() = script.status;
    // Lets it stand in for a node that accepts an append.
    response.headers_mut().insert("stream-next-offset", 0.into());
    if let Some(location) = script.location.as_ref().and_then(|it| it.parse().ok()) {
        response.headers_mut().insert("location", location);
    }
    Ok(response)
}
