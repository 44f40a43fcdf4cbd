//! The status codes of answers, and the texts that go with errors.

use crate::text::{ErrorReply, Response};

/// The status of a binary response. The numbers are the protocol's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum Status {
    /// Done.
    Success = 0x00,
    /// There is no such item.
    NotFound = 0x01,
    /// The item already exists, or has another cas token.
    Exists = 0x02,
    /// The value is over the limit.
    TooLarge = 0x03,
    /// The request's lengths are invalid for its opcode.
    InvalidArguments = 0x04,
    /// append or prepend found nothing.
    NotStored = 0x05,
    /// The value is not a number.
    NonNumeric = 0x06,
    /// Not logged in, a wrong password, or something that the user may not do.
    AuthError = 0x20,
    /// The login needs another step.
    AuthContinue = 0x21,
    /// No such opcode.
    UnknownCommand = 0x81,
    /// No memory.
    OutOfMemory = 0x82,
    /// Too few replicas answered, or a rate limit is reached. memcached never sends this, but its clients know it.
    TemporaryFailure = 0x86,
}

impl Status {
    /// The default text of a response with this status.
    pub fn text(self) -> &'static str {
        match self {
            Self::Success | Self::AuthContinue => "",
            Self::NotFound => "Not found",
            Self::Exists => "Data exists for key.",
            Self::TooLarge => "Too large.",
            Self::InvalidArguments => "Invalid arguments",
            Self::NotStored => "Not stored.",
            Self::NonNumeric => "Non-numeric server-side value for incr or decr",
            Self::AuthError => "Auth failure.",
            Self::UnknownCommand => "Unknown command",
            Self::OutOfMemory => "Out of memory",
            Self::TemporaryFailure => "Temporary failure",
        }
    }

    /// Translates an error of the text protocol to a status and a text.
    pub(super) fn of_error(error: ErrorReply) -> (Self, &'static str) {
        let status = match error {
            ErrorReply::ObjectTooLarge => Self::TooLarge,
            ErrorReply::NonNumeric => Self::NonNumeric,
            ErrorReply::OutOfMemoryStoring => return (Self::OutOfMemory, "Out of memory allocating item"),
            ErrorReply::OutOfMemory => return (Self::OutOfMemory, "Out of memory incrementing value"),
            ErrorReply::FlushDisabled | ErrorReply::AuthenticationFailure | ErrorReply::Unauthenticated => {
                Self::AuthError
            }
            ErrorReply::CommandDenied | ErrorReply::KeyDenied | ErrorReply::PortDenied => {
                return (Self::AuthError, without_class(error));
            }
            ErrorReply::RateExceeded => return (Self::TemporaryFailure, without_class(error)),
            ErrorReply::Unknown => Self::UnknownCommand,
            _ => Self::InvalidArguments,
        };
        (status, status.text())
    }

    /// Returns the status and text if the response is an error.
    pub(super) fn of_failure(response: &Response) -> Option<(Self, &str)> {
        match response {
            Response::Failed(error) => Some(Self::of_error(*error)),
            Response::ServerError(text) | Response::Unmet(text) => Some((Self::TemporaryFailure, text)),
            _ => None,
        }
    }
}

/// The text of an error line after CLIENT_ERROR or SERVER_ERROR.
fn without_class(error: ErrorReply) -> &'static str {
    error.as_str().split_once("_ERROR ").map_or("", |(_, text)| text)
}
