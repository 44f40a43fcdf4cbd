//! The errors of calls, and whether the operation may have been applied.
//!
//! An error's message names the server, what happened and why, on one line. Connection errors keep the server's name
//! inside the `io::Error`, so that callers can still match on its kind. Callers use `may_have_been_applied` to decide
//! whether to retry.

use std::io;
use std::time::Duration;

/// The start of the alert with which a TLS server answers plaintext (RFC 8446, 5.1 and 6).
const TLS_ALERT: &[u8] = &[0x15, 0x03];

/// The error message for that case.
const SPEAKS_TLS: &str = "it speaks TLS, and this connection does not";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The key is empty, over 250 bytes, or holds a space or a control character. Nothing was sent.
    #[error("a key has 1 to 250 bytes without spaces and control characters")]
    InvalidKey,
    /// A read without keys, or arguments that do not fit on one line. Nothing was sent.
    #[error("the request cannot be said in the protocol: {0}")]
    InvalidRequest(&'static str),
    /// The requests of one call exceed [`Limits::request_bytes_max`](crate::Limits::request_bytes_max). Nothing was
    /// sent, and the connection can still be used.
    #[error("a request of {bytes} bytes is over the limit of {bytes_max}")]
    RequestTooLarge {
        /// Their size in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// Nothing was sent, for this reason: no server is available, or the queue stayed full until the deadline.
    #[error("nothing was sent: {0}")]
    NotSent(&'static str),
    /// No connection could be made. Nothing was sent.
    #[error("cannot connect{to}: {0}", to = server_suffix(.0))]
    Connect(io::Error),
    /// No connection could be made by TLS. Nothing was applied.
    #[error("{at}: {why}")]
    Tls {
        /// The server, or the file that cannot be used.
        at: String,
        /// A description of the problem.
        why: String,
    },
    /// An earlier call failed or was dropped half way, so later replies would go to the wrong requests. Nothing was
    /// sent. Connect again.
    #[error("the connection is out of step after an earlier failure")]
    OutOfStep,
    /// The call took longer than [`Limits::deadline`](crate::Limits::deadline). It may have been applied; the
    /// connection is out of step.
    #[error("no answer within {0:?}")]
    Deadline(Duration),
    /// The connection broke. The operation may have been applied.
    #[error("the connection{to} broke: {0}", to = server_suffix(.0))]
    Broken(io::Error),
    /// The server closed the connection before it answered. The operation may have been applied.
    #[error("the server closed the connection")]
    Closed,
    /// The server did not speak memcached's protocol, or answered another request. The operation may have been applied;
    /// the connection is out of step.
    #[error("the server answered out of protocol: {0}")]
    OutOfProtocol(String),
    /// The answers exceed [`Limits::answer_bytes_max`](crate::Limits::answer_bytes_max). The operation may have been
    /// applied; the connection is out of step.
    #[error("an answer of {bytes} bytes or more is over the limit of {bytes_max}")]
    AnswerTooLarge {
        /// The number of announced bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The server refused the request with `ERROR` or `CLIENT_ERROR` and this text. It was not applied, and the
    /// connection can still be used.
    #[error("the server refused the request: {0}")]
    Refused(String),
    /// The server failed with `SERVER_ERROR` and this text. The operation may have been applied, for example if a
    /// quorum was not reached. The connection can still be used.
    #[error("the server failed: {0}")]
    Failed(String),
    /// A stored value is not of the requested type, or a value cannot be written as JSON. Nothing was changed.
    #[error("{key}: {why}")]
    Json {
        /// The key, escaped for display.
        key: String,
        /// A description of the problem.
        why: String,
    },
    /// An error that does not name its server by itself. Only a [`Client`](crate::Client) with
    /// [`naming_servers`](crate::Client::naming_servers) returns it.
    #[error("{server}: {why}")]
    At {
        /// The server, as `host:port`.
        server: String,
        /// The server's error.
        why: Box<Error>,
    },
    /// A [URL](crate::ClientBuilder::url) is invalid for this reason. It is not quoted, because it may hold a password.
    #[error("invalid cache URL: {0}")]
    InvalidUrl(&'static str),
}

/// An I/O error with the name of its server. It displays only the error, because many programs name the server
/// themselves.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
struct ServerIoError {
    server: String,
    why: io::Error,
}

impl ServerIoError {
    fn in_error(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    fn wrap(server: &str, why: io::Error) -> io::Error {
        if server.is_empty() || Self::in_error(&why).is_some() {
            return why;
        }
        io::Error::new(why.kind(), Self { server: server.to_owned(), why })
    }
}

/// Returns " to SERVER" if the error names its server, and an empty string otherwise.
fn server_suffix(error: &io::Error) -> String {
    ServerIoError::in_error(error).map(|of| format!(" to {}", of.server)).unwrap_or_default()
}

pub(crate) fn timed_out(timeout: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {timeout:?}"))
}

/// Clones an `io::Error`, which does not implement `Clone`.
fn copy(error: &io::Error) -> io::Error {
    match (ServerIoError::in_error(error), error.raw_os_error()) {
        (Some(ServerIoError { server, why }), _) => ServerIoError::wrap(server, copy(why)),
        (None, Some(code)) => io::Error::from_raw_os_error(code),
        (None, None) => io::Error::new(error.kind(), error.to_string()),
    }
}

impl Error {
    /// Whether the operation may have been applied although the call failed. `false` is certain: it was not applied,
    /// and may be repeated.
    pub fn may_have_been_applied(&self) -> bool {
        match self {
            Self::InvalidKey
            | Self::InvalidRequest(_)
            | Self::InvalidUrl(_)
            | Self::RequestTooLarge { .. }
            | Self::NotSent(_)
            | Self::Connect(_)
            | Self::Tls { .. }
            | Self::OutOfStep
            | Self::Refused(_)
            | Self::Json { .. } => false,
            Self::Deadline(_)
            | Self::Broken(_)
            | Self::Closed
            | Self::OutOfProtocol(_)
            | Self::AnswerTooLarge { .. }
            | Self::Failed(_) => true,
            Self::At { why, .. } => why.may_have_been_applied(),
        }
    }

    /// Whether certainly no server received anything, so that another one may be tried.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Connect(_) | Self::Tls { .. } | Self::OutOfStep)
    }

    /// Whether the server or the network failed, and not the request. Another server may have the answer.
    pub(crate) fn is_server_failure(&self) -> bool {
        matches!(self, Self::Deadline(_) | Self::Broken(_) | Self::Closed | Self::OutOfProtocol(_))
    }

    /// Attaches the server's name to an I/O error. A server that has refused the client's certificate reports this only
    /// after the first request, which it has not applied, so that case becomes [`Error::Tls`].
    pub(crate) fn of_server(self, server: &str) -> Self {
        match self {
            Self::Broken(error) => {
                if let Some(error) = memring_tls::TlsError::of(&error).filter(|error| error.is_refusal()) {
                    return Self::Tls { at: server.to_owned(), why: error.to_string() };
                }
                Self::Broken(ServerIoError::wrap(server, error))
            }
            Self::Connect(error) => Self::Connect(ServerIoError::wrap(server, error)),
            error => error,
        }
    }

    /// Wraps the error in [`Error::At`], if it concerns a server and does not name it yet.
    pub(crate) fn at(self, server: &str) -> Self {
        match self {
            Self::NotSent(_)
            | Self::Deadline(_)
            | Self::Closed
            | Self::OutOfProtocol(_)
            | Self::AnswerTooLarge { .. }
            | Self::Refused(_)
            | Self::Failed(_) => Self::At { server: server.to_owned(), why: Box::new(self) },
            error => error,
        }
    }

    /// The error for a connection that closed after sending only these bytes.
    pub(crate) fn unanswered(received: &[u8]) -> Self {
        if received.starts_with(TLS_ALERT) { Self::OutOfProtocol(SPEAKS_TLS.to_owned()) } else { Self::Closed }
    }

    /// An answer that starts with these bytes is not the expected protocol.
    pub(crate) fn unexpected(received: &[u8]) -> Self {
        match Self::unanswered(received) {
            Self::Closed => Self::OutOfProtocol(received[..received.len().min(60)].escape_ascii().to_string()),
            error => error,
        }
    }

    /// A copy for another caller whose request was on the same connection.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::InvalidUrl(why) => Self::InvalidUrl(why),
            Self::InvalidKey => Self::InvalidKey,
            Self::InvalidRequest(why) => Self::InvalidRequest(why),
            Self::RequestTooLarge { bytes, bytes_max } => {
                Self::RequestTooLarge { bytes: *bytes, bytes_max: *bytes_max }
            }
            Self::NotSent(why) => Self::NotSent(why),
            Self::Connect(error) => Self::Connect(copy(error)),
            Self::Tls { at, why } => Self::Tls { at: at.clone(), why: why.clone() },
            Self::OutOfStep => Self::OutOfStep,
            Self::Deadline(time) => Self::Deadline(*time),
            Self::Broken(error) => Self::Broken(copy(error)),
            Self::Closed => Self::Closed,
            Self::OutOfProtocol(what) => Self::OutOfProtocol(what.clone()),
            Self::AnswerTooLarge { bytes, bytes_max } => Self::AnswerTooLarge { bytes: *bytes, bytes_max: *bytes_max },
            Self::Refused(text) => Self::Refused(text.clone()),
            Self::Failed(text) => Self::Failed(text.clone()),
            Self::Json { key, why } => Self::Json { key: key.clone(), why: why.clone() },
            Self::At { server, why } => Self::At { server: server.clone(), why: Box::new(why.duplicate()) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> io::Error {
        io::ErrorKind::ConnectionRefused.into()
    }

    #[test]
    fn an_error_says_which_server_and_why_once() {
        let at = "10.0.0.1:11211";
        for (error, expected) in [
            (Error::Connect(refused()), "cannot connect to 10.0.0.1:11211: connection refused"),
            (
                Error::Connect(timed_out(Duration::from_millis(250))),
                "cannot connect to 10.0.0.1:11211: no answer within 250ms",
            ),
            (Error::Broken(refused()), "the connection to 10.0.0.1:11211 broke: connection refused"),
        ] {
            let may_have_been_applied = error.may_have_been_applied();
            let named = error.of_server(at).of_server("again");
            for error in [named.duplicate(), named] {
                assert_eq!(error.to_string(), expected);
                assert!(std::error::Error::source(&error).is_none(), "nothing is left to be said");
                assert_eq!(error.may_have_been_applied(), may_have_been_applied);
            }
        }
        assert_eq!(Error::Connect(refused()).of_server("").to_string(), "cannot connect: connection refused");
    }

    #[test]
    fn the_cause_is_matched_and_printed_as_if_it_were_alone() {
        let Error::Connect(cause) = Error::Connect(refused()).of_server("a:1") else { panic!("another variant") };
        assert_eq!((cause.kind(), cause.to_string()), (io::ErrorKind::ConnectionRefused, refused().to_string()));
    }

    #[test]
    fn an_error_without_a_server_name_is_wrapped_in_one_with_it() {
        let second = Duration::from_secs(1);
        for (error, expected) in [
            (Error::Deadline(second), "a:1: no answer within 1s"),
            (Error::Closed, "a:1: the server closed the connection"),
            (Error::Refused("no".to_owned()), "a:1: the server refused the request: no"),
            (Error::Failed("no".to_owned()), "a:1: the server failed: no"),
            (Error::Connect(refused()).of_server("a:1"), "cannot connect to a:1: connection refused"),
            (Error::InvalidKey, "a key has 1 to 250 bytes without spaces and control characters"),
        ] {
            let may_have_been_applied = error.may_have_been_applied();
            let named = error.at("a:1");
            assert_eq!(
                (named.to_string(), named.may_have_been_applied()),
                (expected.to_owned(), may_have_been_applied)
            );
            assert_eq!(named.duplicate().to_string(), expected);
        }
    }
}
