//! Posts export requests to the receiver over HTTP or HTTPS, reusing the connection.

use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use memring_config::TraceExport;
use memring_server::runtime::blocking::BlockingCalls;
use memring_tls::{SecureStream, Session, client_config, server_name};
use tokio::net::TcpStream;

use crate::net::http::HttpConnection;
use crate::net::resolver::Resolver;

/// The longest body of a response that is read. Receivers answer with one sentence.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// How long the body may take after the status has arrived. The status counts even without it.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

const USER_AGENT: &str = concat!("memring/", env!("CARGO_PKG_VERSION"), " (Rust)");

/// The HTTP client for the trace receiver. It keeps one idle connection.
pub(super) struct OtlpTransport {
    export: TraceExport,
    resolver: Resolver,
    file_reads: BlockingCalls,
    idle: Option<HttpConnection>,
}

impl OtlpTransport {
    pub(super) fn new(export: TraceExport) -> Self {
        let resolver = Resolver::new(export.to.host(), export.to.port);
        Self { export, resolver, file_reads: BlockingCalls::for_files(), idle: None }
    }

    pub(super) fn export(&self) -> &TraceExport {
        &self.export
    }

    /// Sends a body, which is compressed if the export says so. The response's body is empty if it is too long or cut off.
    pub(super) async fn post(&mut self, body: &Bytes) -> io::Result<Response<Bytes>> {
        let timeout = self.export.timeout;
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {timeout:?}"));
        let (connection, response) = tokio::time::timeout(timeout, self.send(body)).await.map_err(late)??;
        let response = response.map(Body::new);
        let (head, body) = response.into_parts();
        let body = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, RESPONSE_BYTES_MAX)).await;
        let body = body.ok().and_then(Result::ok);
        self.idle = body.is_some().then_some(connection);
        Ok(Response::from_parts(head, body.unwrap_or_default()))
    }

    async fn send(&mut self, body: &Bytes) -> io::Result<(HttpConnection, Response<Incoming>)> {
        // The receiver may have closed an idle connection, which is no failure.
        if let Some(mut idle) = self.idle.take()
            && let Ok(response) = idle.send(self.request(body)?).await
        {
            return Ok((idle, response));
        }
        let mut connection = self.connect().await?;
        let response = connection.send(self.request(body)?).await.map_err(with_cause)?;
        Ok((connection, response))
    }

    async fn connect(&self) -> io::Result<HttpConnection> {
        let TraceExport { to, tls, .. } = &self.export;
        let addresses = self.resolver.resolve().await?;
        let stream = TcpStream::connect(&addresses[..]).await?;
        stream.set_nodelay(true)?;
        if !to.is_secure {
            return HttpConnection::start(stream).await.map_err(with_cause);
        }
        // The files are read for each connection, so that renewed ones count.
        let tls = tls.clone();
        let config = self.file_reads.run(move || client_config(&tls)).await??;

        let session = Session::client(config, server_name(to.host())?)?;
        HttpConnection::start(SecureStream::establish(stream, session).await?).await.map_err(with_cause)
    }

    fn request(&self, body: &Bytes) -> io::Result<Request<Body>> {
        let TraceExport { to, headers, gzip, .. } = &self.export;
        let mut request = Request::post(&to.path)
            .header(header::HOST, to.authority())
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::CONTENT_TYPE, "application/x-protobuf")
            .body(Body::from(body.clone()))
            .map_err(io::Error::other)?;
        request.headers_mut().extend(headers.clone());
        if *gzip {
            request.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(request)
    }
}

/// Adds the cause, such as a refused certificate, which hyper's own message omits.
fn with_cause(error: hyper::Error) -> io::Error {
    match std::error::Error::source(&error) {
        Some(cause) => io::Error::other(format!("{error}: {cause}")),
        None => io::Error::other(error),
    }
}
