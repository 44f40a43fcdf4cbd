//! An HTTP client for a node's admin port and the Kubernetes API server.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::remote::servers::TLS_HINT;
use crate::remote::tls::Trust;

/// The size limit of a response: ten times the status of a thousand nodes.
const ANSWER_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The longest error text of a response that is shown to the user.
const MESSAGE_BYTES_MAX: usize = 200;

/// The timeout of a request, including connecting.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A client for the admin port of one node.
#[derive(Clone, Debug)]
pub(crate) struct AdminClient {
    address: String,
    trust: Option<Trust>,
    token: Option<String>,
}

impl AdminClient {
    /// Creates a client. `trust` enables TLS, and `token` is sent as a bearer token.
    pub(crate) fn new(address: String, trust: Option<Trust>, token: Option<String>) -> Self {
        Self { address, trust, token }
    }

    /// Returns the address as `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Sends a GET request and returns the body. Any status other than 200 is an error.
    pub(crate) async fn get(&self, path: &str) -> io::Result<Vec<u8>> {
        match self.request("GET", path, "").await? {
            (200, body) => Ok(body),
            (status, body) => Err(io::Error::other(describe_status(status, &body))),
        }
    }

    /// Sends a POST request without a body, and returns the response's status and body.
    pub(crate) async fn post(&self, path: &str) -> io::Result<(u16, Vec<u8>)> {
        self.request("POST", path, "").await
    }

    /// Sends a POST request with a JSON body, and returns the response's status and body.
    pub(crate) async fn post_json(&self, path: &str, json: &str) -> io::Result<(u16, Vec<u8>)> {
        self.request("POST", path, json).await
    }

    /// Sends a request, and returns the response's status and body.
    pub(crate) async fn request(&self, method: &str, path: &str, json: &str) -> io::Result<(u16, Vec<u8>)> {
        let (address, length) = (&self.address, json.len());
        let kind = if json.is_empty() { "" } else { "Content-Type: application/json\r\n" };
        let token = self.token.as_ref().map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\n{token}{kind}Content-Length: {length}\r\n\r\n{json}"
        );
        let exchange = async {
            let stream = TcpStream::connect(address).await?;
            match &self.trust {
                Some(trust) => over(trust.handshake(stream, address).await?, &request).await,
                None => over(stream, &request).await,
            }
        };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, exchange).await;
        answer.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))?
    }
}

/// Formats an unexpected HTTP status, with the first line of the body if that is short.
pub(crate) fn describe_status(status: u16, body: &[u8]) -> String {
    let message = std::str::from_utf8(body).unwrap_or_default().lines().next().unwrap_or_default().trim();
    match message.len() {
        1..=MESSAGE_BYTES_MAX => format!("HTTP status {status}: {message}"),
        _ => format!("HTTP status {status}"),
    }
}

/// Sends `request`, a whole one of HTTP/1.0, over a stream: status and body of the answer. How long that may
/// take is the caller's to say.
pub(crate) async fn over(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> io::Result<(u16, Vec<u8>)> {
    stream.write_all(request.as_bytes()).await?;
    // A TLS stream may buffer writes until it is flushed.
    stream.flush().await?;
    let mut answer = Vec::new();
    let read = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await;
    let is_whole = read.is_ok() || is_whole(&answer);
    match (read, status_and_body(answer)) {
        (Err(error), Err(_)) => Err(error),
        // Some servers close abruptly. That is harmless if the body is complete, or if the status is an error.
        (Err(error), Ok((200, _))) if !is_whole => Err(error),
        (_, answer) => answer,
    }
}

/// Whether the body is there to its end, by what its head says of it.
fn is_whole(answer: &[u8]) -> bool {
    let Some(end) = end_of_head(answer) else { return false };
    let head = String::from_utf8_lossy(&answer[..end]);
    let length = head.lines().filter_map(|line| line.split_once(':')).find_map(|(name, value)| {
        if name.eq_ignore_ascii_case("content-length") { value.trim().parse::<usize>().ok() } else { None }
    });
    length.is_some_and(|bytes| answer.len() - end - END_OF_HEAD.len() >= bytes)
}

/// The start of the alert with which a TLS server answers plaintext (RFC 8446, 5.1 and 6).
const TLS_ALERT: &[u8] = &[0x15, 0x03];

const END_OF_HEAD: &[u8] = b"\r\n\r\n";

fn end_of_head(answer: &[u8]) -> Option<usize> {
    answer.windows(END_OF_HEAD.len()).position(|bytes| bytes == END_OF_HEAD)
}

fn status_and_body(mut answer: Vec<u8>) -> io::Result<(u16, Vec<u8>)> {
    let is_tls = answer.starts_with(TLS_ALERT);
    let malformed =
        || io::Error::new(io::ErrorKind::InvalidData, if is_tls { TLS_HINT } else { "not an HTTP response" });
    let end = end_of_head(&answer).ok_or_else(malformed)?;
    let head = std::str::from_utf8(&answer[..end]).map_err(|_| malformed())?;
    let line = head.lines().next().and_then(|line| line.strip_prefix("HTTP/")).ok_or_else(malformed)?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(malformed)?;
    Ok((status, answer.split_off(end + END_OF_HEAD.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_complete_at_its_content_length() {
        for (answer, expected) in [
            ("HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\nbody", true),
            ("HTTP/1.0 200 OK\r\ncontent-length:4\r\nA: b\r\n\r\nbody", true),
            ("HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nbody", false),
            ("HTTP/1.0 200 OK\r\nContent-Length: 4\r\n", false),
            ("HTTP/1.0 200 OK\r\nContent-Length: four\r\n\r\nbody", false),
            ("HTTP/1.0 200 OK\r\n\r\nbody", false),
            ("", false),
        ] {
            assert_eq!(is_whole(answer.as_bytes()), expected, "{answer:?}");
        }
    }

    #[test]
    fn an_error_status_is_shown_with_the_first_line_of_its_body() {
        let long = "x".repeat(201);
        for (body, expected) in [
            ("", "HTTP status 400"),
            ("This port speaks HTTPS.\nmore", "HTTP status 400: This port speaks HTTPS."),
            (&long, "HTTP status 400"),
        ] {
            assert_eq!(describe_status(400, body.as_bytes()), expected);
        }
    }

    #[test]
    fn an_answer_has_a_status_and_a_body() {
        for (answer, expected) in [
            ("HTTP/1.0 200 OK\r\nA: b\r\n\r\nbody", Some((200, "body"))),
            ("HTTP/1.1 200 OK\r\n\r\n", Some((200, ""))),
            ("HTTP/1.0 503 No\r\n\r\nbody", Some((503, "body"))),
            ("HTTP/1.0 no\r\n\r\nbody", None),
            ("HTTP/1.0 200 OK\r\n", None),
            ("VERSION 1\r\n\r\n", None),
            ("", None),
        ] {
            let read = status_and_body(answer.as_bytes().to_vec()).ok();
            assert_eq!(read, expected.map(|(status, body)| (status, body.as_bytes().to_vec())), "{answer:?}");
        }
    }
}
