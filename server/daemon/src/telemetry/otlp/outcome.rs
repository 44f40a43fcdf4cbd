//! Interprets a receiver's response to an export request, as the OTLP/HTTP specification says.

use std::io;
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use axum::http::{HeaderValue, Response, StatusCode, header};

use super::messages::{decode_partial_success, decode_status};

const RETRY_AFTER_MAX: Duration = Duration::from_secs(5 * 60);

/// The receiver's reason is truncated to this length in the log.
const REASON_CHARS_MAX: usize = 300;

/// The result of one export request: how many spans were accepted, and whether to retry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ExportOutcome {
    /// `None` if there was no response.
    pub(super) status: Option<StatusCode>,
    pub(super) accepted: u64,
    pub(super) is_retryable: bool,
    /// How long the receiver wants the exporter to wait.
    pub(super) retry_after: Option<Duration>,
    pub(super) problem: Option<String>,
}

impl ExportOutcome {
    /// Interprets the response to a request with `spans` spans. `now` is the wall clock.
    pub(super) fn of(response: &io::Result<Response<Bytes>>, spans: u64, now: SystemTime) -> Self {
        let failed = Self { status: None, accepted: 0, is_retryable: true, retry_after: None, problem: None };
        let response = match response {
            Ok(response) => response,
            Err(error) => return Self { problem: Some(error.to_string()), ..failed },
        };
        let status = response.status();
        let answered = Self { status: Some(status), is_retryable: false, ..failed };
        if status.is_success() {
            let (rejected, reason) = decode_partial_success(response.body());
            let problem = match rejected.min(spans) {
                0 if reason.is_empty() => None,
                0 => Some(format!("it accepts the spans with a warning{}", quoted(&reason))),
                rejected => Some(format!("it rejects {rejected} of {spans} spans{}", quoted(&reason))),
            };
            return Self { accepted: spans.saturating_sub(rejected), problem, ..answered };
        }
        let is_retryable = matches!(status.as_u16(), 429 | 502 | 503 | 504);
        let header_value = response.headers().get(header::RETRY_AFTER).filter(|_| is_retryable);
        let problem = Some(format!("it answers {status}{}", quoted(&reason(response))));
        Self {
            is_retryable,
            retry_after: header_value.and_then(|header_value| retry_after(header_value, now)),
            problem,
            ..answered
        }
    }
}

/// Receivers answer with a `Status`, and the proxies before them with text.
fn reason(response: &Response<Bytes>) -> String {
    let kind = response.headers().get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let status = kind.starts_with(b"application/x-protobuf").then(|| decode_status(response.body())).flatten();
    status.unwrap_or_else(|| String::from_utf8_lossy(response.body()).into_owned())
}

/// Formats the receiver's reason as the end of a log line.
fn quoted(reason: &str) -> String {
    let short: String = reason.trim().chars().take(REASON_CHARS_MAX).collect();
    if short.is_empty() { short } else { format!(": {short:?}") }
}

/// Parses `Retry-After`, which is seconds or a date (RFC 9110, 10.2.3).
fn retry_after(value: &HeaderValue, now: SystemTime) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    let wait = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok()?,
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(status: u16, (name, value): (&str, &str), body: &[u8]) -> ExportOutcome {
        let response = Response::builder().status(status).header(name, value).body(Bytes::copy_from_slice(body));
        ExportOutcome::of(&Ok(response.expect("a response")), 10, SystemTime::UNIX_EPOCH)
    }

    #[test]
    fn a_response_says_how_many_spans_count_and_why() {
        let (protobuf, text) = (("content-type", "application/x-protobuf"), ("content-type", "text/plain"));
        for (status, kind, body, accepted, problem) in [
            (200, protobuf, &b""[..], 10, None),
            (202, text, b"OK", 10, None),
            (200, protobuf, b"\x0a\x00", 10, None),
            (200, protobuf, b"\x0a\x07\x08\x03\x12\x03old", 7, Some(r#"it rejects 3 of 10 spans: "old""#)),
            (200, protobuf, b"\x0a\x02\x08\x7f", 0, Some("it rejects 10 of 10 spans")),
            (200, protobuf, b"\x0a\x0b\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", 10, None),
            (200, protobuf, b"\x0a\x05\x12\x03big", 10, Some(r#"it accepts the spans with a warning: "big""#)),
            (400, protobuf, b"\x08\x03\x12\x03bad", 0, Some(r#"it answers 400 Bad Request: "bad""#)),
            (401, text, b"no\r\norg\x1b id\n", 0, Some(r#"it answers 401 Unauthorized: "no\r\norg\u{1b} id""#)),
            (500, text, b"", 0, Some("it answers 500 Internal Server Error")),
        ] {
            let outcome = outcome(status, kind, body);
            assert_eq!(
                (outcome.accepted, outcome.problem.as_deref(), outcome.is_retryable),
                (accepted, problem, false)
            );
        }
        assert!(outcome(400, text, &[b'x'; 9000]).problem.expect("a problem").len() < 2 * REASON_CHARS_MAX);
    }

    #[test]
    fn a_busy_receiver_says_how_long_to_wait() {
        for (status, value, seconds) in [
            (429, "20", Some(20)),
            (503, "Thu, 01 Jan 1970 00:01:00 GMT", Some(60)),
            (503, "18446744073709551615", Some(RETRY_AFTER_MAX.as_secs())),
            (502, "soon", None),
            (504, "-1", None),
        ] {
            let outcome = outcome(status, ("retry-after", value), b"");
            assert_eq!(
                (outcome.is_retryable, outcome.retry_after),
                (true, seconds.map(Duration::from_secs)),
                "{value}"
            );
        }
    }
}
