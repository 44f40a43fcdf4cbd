//! Parses the URL of a trace receiver, `http[s]://HOST[:PORT][/PATH]`, as OpenTelemetry's exporters do. Each connection
//! resolves the name anew.

use std::fmt;

use http::Uri;
use http::uri::Scheme;

/// The port of `--traces-to` for http, unless it names another.
const OTLP_PORT: u16 = 4318;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The path of traces, for a receiver that is named without one.
const DEFAULT_PATH: &str = "/v1/traces";

/// A receiver of traces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TraceReceiver {
    /// Whether it is reached by https.
    pub is_secure: bool,
    /// A name or an IP address. An IPv6 address is in brackets.
    host: String,
    /// The TCP port.
    pub port: u16,
    /// The path, including the query string if there is one.
    pub path: String,
}

impl TraceReceiver {
    /// Returns the host without brackets, for name resolution.
    pub fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Returns the value of the `Host` header. It omits the scheme's default port, which some proxies do not expect.
    pub fn authority(&self) -> String {
        let default_port = if self.is_secure { HTTPS_PORT } else { HTTP_PORT };
        if self.port == default_port { self.host.clone() } else { format!("{}:{}", self.host, self.port) }
    }
}

impl fmt::Display for TraceReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_secure { "https" } else { "http" };
        write!(f, "{scheme}://{}:{}{}", self.host, self.port, self.path)
    }
}

pub(crate) fn receiver(text: &str) -> Result<TraceReceiver, String> {
    let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let mut receiver = parse(&url, OTLP_PORT)?;
    if receiver.path == "/" {
        DEFAULT_PATH.clone_into(&mut receiver.path);
    }
    Ok(receiver)
}

/// Parses an OpenTelemetry endpoint variable. The one for traces is a complete URL, and the one for all signals is a
/// base URL.
pub(crate) fn endpoint(url: &str, is_for_traces: bool) -> Result<TraceReceiver, String> {
    let mut receiver = parse(url, HTTP_PORT)?;
    if !is_for_traces {
        let (base, query) = receiver.path.split_at(receiver.path.find('?').unwrap_or(receiver.path.len()));
        receiver.path = format!("{}{DEFAULT_PATH}{query}", base.trim_end_matches('/'));
    }
    Ok(receiver)
}

fn parse(url: &str, http_port: u16) -> Result<TraceReceiver, String> {
    let expected = || "expected http://HOST:PORT or https://HOST:PORT of a receiver of OTLP over HTTP".to_owned();
    let uri: Uri = url.parse().map_err(|_| expected())?;
    let is_secure = uri.scheme() == Some(&Scheme::HTTPS);
    let authority = uri.authority().filter(|authority| !authority.as_str().contains('@')).ok_or_else(expected)?;
    if !is_secure && uri.scheme() != Some(&Scheme::HTTP) || authority.host().is_empty() {
        return Err(expected());
    }
    let port = match authority.as_str().strip_prefix(authority.host()) {
        Some("") if is_secure => HTTPS_PORT,
        Some("") => http_port,
        _ => authority.port_u16().filter(|port| *port > 0).ok_or_else(expected)?,
    };
    let path = uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
    Ok(TraceReceiver { is_secure, host: authority.host().to_owned(), port, path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receiver_is_named_as_people_name_it() {
        for (text, expected_url) in [
            ("http://tempo:4318", "http://tempo:4318/v1/traces"),
            ("http://tempo:4318/", "http://tempo:4318/v1/traces"),
            ("https://tempo", "https://tempo:443/v1/traces"),
            ("https://tempo:4318", "https://tempo:4318/v1/traces"),
            ("tempo", "http://tempo:4318/v1/traces"),
            ("tempo.tracing.svc:14318", "http://tempo.tracing.svc:14318/v1/traces"),
            ("http://10.0.0.1:4318/otlp/v1/traces?x=1", "http://10.0.0.1:4318/otlp/v1/traces?x=1"),
            ("http://[::1]:9", "http://[::1]:9/v1/traces"),
        ] {
            assert_eq!(receiver(text).map(|receiver| receiver.to_string()), Ok(expected_url.to_owned()), "{text}");
        }
        assert_eq!(receiver("[::1]").expect("an address").host(), "::1");
        for text in ["", "http://", "grpc://tempo:4317", "a:b", "a:0", "a:70000", "u:p@a:1", "a b", "/x"] {
            assert!(receiver(text).is_err(), "{text}");
        }
    }
}
