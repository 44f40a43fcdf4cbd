//! The HTTP/1 client connection with which nodes and commands query admin ports, and a node exports traces.

use axum::body::{Body, Bytes};
use axum::http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;

/// An HTTP/1 client connection. Dropping it closes the stream, so it must outlive the body of a response.
pub struct HttpConnection {
    sender: SendRequest<Body>,
    /// Ends with the connection, and returns the bytes that were not parsed.
    driver: JoinHandle<Bytes>,
}

impl HttpConnection {
    /// Starts a task that drives HTTP over a connected stream, plaintext or TLS.
    pub(crate) async fn start(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> hyper::Result<Self> {
        Self::start_with(&Builder::new(), stream).await
    }

    /// The same, with other options than hyper's defaults.
    pub async fn start_with(
        options: &Builder,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> hyper::Result<Self> {
        let (sender, mut connection) = options.handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(async move {
            // The request that is in flight gets the connection's error too.
            let _ = (&mut connection).await;
            connection.into_parts().read_buf
        });
        Ok(Self { sender, driver })
    }

    /// Sends a request, and returns the response as soon as its header has arrived.
    pub async fn send(&mut self, request: Request<impl Into<Body>>) -> hyper::Result<Response<Incoming>> {
        self.sender.ready().await?;
        self.sender.send_request(request.map(Into::into)).await
    }

    /// Waits for the end of a connection that has failed, and returns what the peer has sent in place of HTTP.
    pub async fn into_unparsed(mut self) -> Bytes {
        (&mut self.driver).await.unwrap_or_default()
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
