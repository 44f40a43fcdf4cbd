//! TLS and token settings of commands: from the shared flags, or from the files of the node on the same host.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::builder::FalseyValueParser;
use clap::{Arg, ArgAction, ArgMatches};
use memring_client::{Error, Tls};
use memring_tls::{SecureStream, Session, own_node_config, read_text, server_name};
use tokio::net::TcpStream;

use crate::output::outcome::Failure;
use crate::remote::servers::trimmed_arg;

const TLS: &str = "tls";
const CA: &str = "ca";
const CERT: &str = "cert";
const KEY: &str = "key-file";
const SERVER_NAME: &str = "server-name";
const TOKEN_FILE: &str = "token-file";

/// The clap ids of one set of TLS flags.
#[derive(Debug)]
pub(crate) struct TlsFlags {
    /// The common prefix of the flags on the command line, for error messages.
    pub(crate) flag_prefix: &'static str,
    pub(crate) tls: &'static str,
    pub(crate) ca: &'static str,
    pub(crate) cert: &'static str,
    pub(crate) key: &'static str,
    pub(crate) server_name: &'static str,
}

/// The flags for a command's own servers.
const FLAGS: TlsFlags =
    TlsFlags { flag_prefix: "--", tls: TLS, ca: CA, cert: CERT, key: KEY, server_name: SERVER_NAME };

/// The flags `--tls`, `--ca`, `--cert`, `--key` and `--server-name`.
pub(crate) fn arguments() -> [Arg; 5] {
    let option = |name: &'static str, long: &'static str, variable: &'static str, help: &'static str| {
        Arg::new(name).long(long).value_name("FILE").env(variable).hide_env_values(true).help(help)
    };
    [
        Arg::new(TLS)
            .long("tls")
            .env("MEMRING_TLS")
            .hide_env_values(true)
            .action(ArgAction::SetTrue)
            .value_parser(FalseyValueParser::new())
            .help("Use TLS, and trust the system's CAs; not needed with --ca or --cert"),
        option(CA, "ca", "MEMRING_CA", "Use TLS, and trust the CAs in this file (PEM)"),
        option(CERT, "cert", "MEMRING_CERT", "Use TLS, and present this certificate (PEM) if a server requests one"),
        option(KEY, "key", "MEMRING_KEY", "Private key of --cert (PEM) [the file of --cert]"),
        option(
            SERVER_NAME,
            "server-name",
            "MEMRING_SERVER_NAME",
            "Name in the servers' certificates, if it differs from the host name in --server",
        )
        .value_name("NAME"),
    ]
}

pub(crate) fn token_argument() -> Arg {
    Arg::new(TOKEN_FILE)
        .long(TOKEN_FILE)
        .value_name("FILE")
        .env("MEMRING_ADMIN_TOKEN_FILE")
        .hide_env_values(true)
        .help("File with the token for the admin port (--admin-token-file of the node)")
}

/// Builds the TLS settings from flags and environment; `None` for plaintext. `ca` is the default for `--ca`.
pub(crate) fn from_args(matches: &ArgMatches, ca: Option<&Path>) -> Result<Option<Tls>, Failure> {
    from_flags(&FLAGS, matches, ca)
}

/// Like `from_args`, for another set of flags.
pub(crate) fn from_flags(flags: &TlsFlags, matches: &ArgMatches, ca: Option<&Path>) -> Result<Option<Tls>, Failure> {
    let given = |name| trimmed_arg(matches, name).map(PathBuf::from);
    let (ca, flag_prefix) = (given(flags.ca).or_else(|| ca.map(Path::to_owned)), flags.flag_prefix);
    let own = match (given(flags.cert), given(flags.key)) {
        (Some(cert), Some(key)) => Some((cert, key)),
        // A key may be in the file of its certificate.
        (Some(cert), None) => Some((cert.clone(), cert)),
        (None, Some(key)) => {
            return Err(Failure::Usage(format!("{flag_prefix}key {}: {flag_prefix}cert is missing", key.display())));
        }
        (None, None) => None,
    };
    if ca.is_none() && own.is_none() && !matches.get_flag(flags.tls) {
        return Ok(None);
    }
    let tls = ca.map_or_else(Tls::with_system_cas, Tls::with_ca);
    let tls = tls.and_then(|tls| match own {
        Some((cert, key)) => tls.with_certificate(cert, key),
        None => Ok(tls),
    });
    let tls = tls.and_then(|tls| match trimmed_arg(matches, flags.server_name) {
        Some(name) => tls.with_server_name(name),
        None => Ok(tls),
    });
    tls.map(Some).map_err(|error| Failure::Usage(error.to_string()))
}

/// The token in the file of `--token-file`, if there is one.
pub(crate) fn token(matches: &ArgMatches) -> Result<Option<String>, Failure> {
    trimmed_arg(matches, TOKEN_FILE).map(|file| read_token(Path::new(file)).map_err(Failure::Usage)).transpose()
}

/// Reads a file that contains only a bearer token.
pub(crate) fn read_token(file: &Path) -> Result<String, String> {
    let contents = read_text(file).map_err(|error| error.to_string())?;
    let token = std::str::from_utf8(&contents).unwrap_or_default().trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("{}: not a token", file.display()));
    }
    Ok(token.to_owned())
}

/// How to verify an admin port's certificate, and which client certificate to present.
#[derive(Clone, Debug)]
pub(crate) enum Trust {
    /// Use the same settings as for the client ports.
    Servers(Tls),
    /// Use the certificate files of the node on this host.
    OwnNode(NodeFiles),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NodeFiles {
    pub(crate) cert: PathBuf,
    /// The private key, if the certificate is also presented as the client's.
    pub(crate) key: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
}

impl Trust {
    /// Performs the TLS handshake with the server at `address`.
    pub(crate) async fn handshake(&self, stream: TcpStream, address: &str) -> io::Result<SecureStream<TcpStream>> {
        let session = match self {
            Self::Servers(tls) => tls.session(address).map_err(|error| io::Error::other(error_message(error)))?,
            Self::OwnNode(NodeFiles { cert, key, ca }) => {
                let config = own_node_config(cert, key.as_deref(), ca.as_deref())?;
                // The name is irrelevant, because the exact certificate is known.
                Session::client(Arc::clone(&config), server_name("localhost")?)?
            }
        };
        SecureStream::establish(stream, session).await
    }
}

/// Formats a client error without the server's address, which callers add.
pub(crate) fn error_message(error: Error) -> String {
    match error {
        Error::Tls { why, .. } => why,
        Error::Connect(why) => format!("cannot connect: {why}"),
        Error::Broken(why) => format!("the connection broke: {why}"),
        error => error.to_string(),
    }
}
