//! Why a call can fail, and what that means for the operation.
//!
//! An error says in one line which server it is of, what happened, and why. A connection's error has its server inside of the
//! `io::Error`, so that programs match it as ever. The caller decides whether to retry, by `may_have_been_applied`. Must not know
//! how.

use std::io;
use std::time::Duration;

use memring_tls::TlsError;

/// What a server of TLS answers to plain words (RFC 8446, 5.1 and 6).
const TLS_ALERT: &[u8] = &[0x15, 0x03];

/// What is wrong with it then.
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
    /// Nothing was sent, for this reason: no server can be asked now, or there was no room during the whole call.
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
        /// What is wrong, for people.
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
    /// A stored value is not of the type that was asked for, or a value cannot be written as JSON. Nothing was changed.
    #[error("{key}: {why}")]
    Json {
        /// The key, for people.
        key: String,
        /// What is wrong, for people.
        why: String,
    },
    /// An error that does not name its server by itself. Only a [`Client`](crate::Client) with
    /// [`naming_servers`](crate::Client::naming_servers) returns it.
    #[error("{server}: {why}")]
    At {
        /// The server, as `host:port`.
        server: String,
        /// What it did.
        why: Box<Error>,
    },
}

/// A connection's error with the server at the other end. By itself it reads like the error alone: many programs name the server
/// in words of their own.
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

/// Whither the connection was, if the error tells.
fn server_suffix(error: &io::Error) -> String {
    ServerIoError::in_error(error).map(|of| format!(" to {}", of.server)).unwrap_or_default()
}

/// Why no connection was made in this time.
pub(crate) fn timed_out(timeout: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {timeout:?}"))
}

/// The same error once more.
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

    /// Whether certainly no server received anything, so that another one may be asked.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Connect(_) | Self::Tls { .. } | Self::OutOfStep)
    }

    /// Whether the server or the network failed, and not the request. Another server may have the answer.
    pub(crate) fn is_server_failure(&self) -> bool {
        matches!(self, Self::Deadline(_) | Self::Broken(_) | Self::Closed | Self::OutOfProtocol(_))
    }

    /// The same as an error of this server, by whatever name it was reached. One that has refused this client's certificate says
    /// so when it is sent something, and takes nothing then.
    pub(crate) fn of_server(self, server: &str) -> Self {
        match self {
            Self::Broken(error) => match TlsError::of(&error).filter(|error| error.is_refusal()) {
                Some(error) => Self::Tls { at: server.to_owned(), why: error.to_string() },
                None => Self::Broken(ServerIoError::wrap(server, error)),
            },
            Self::Connect(error) => Self::Connect(ServerIoError::wrap(server, error)),
            error => error,
        }
    }

    /// The same with the name of the server, if it does not tell that yet and has one.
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

    /// Why there is no answer but this beginning of one.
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
