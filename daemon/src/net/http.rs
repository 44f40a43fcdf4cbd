//! The HTTP/1 client connection with which a node queries other admin ports and exports traces.

use axum::body::Body;
use axum::http::{Request, Response};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;

/// An HTTP/1 client connection. Dropping it closes the stream, so it must outlive the body of a response.
pub(crate) struct HttpConnection {
    sender: SendRequest<Body>,
    driver: JoinHandle<()>,
}

impl HttpConnection {
    /// Starts a task that drives HTTP over a connected stream, plaintext or TLS.
    pub(crate) async fn start(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> hyper::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The request that is in flight gets the connection's error too.
        let driver = tokio::spawn(async move { drop(connection.await) });
        Ok(Self { sender, driver })
    }

    /// Sends a request, and returns the response as soon as its header has arrived.
    pub(crate) async fn send(&mut self, request: Request<Body>) -> hyper::Result<Response<Body>> {
        self.sender.ready().await?;
        Ok(self.sender.send_request(request).await?.map(Body::new))
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
