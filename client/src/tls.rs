//! TLS to servers: which ones are trusted, and what they are shown.
//!
//! Files are read again when they have changed, so a client outlives its certificates. Must not know what is said on a
//! connection.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use memring_tls::{ClientConfig, ClientFiles, SecureStream, Session, TlsError, cluster_config, server_name};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::address::{socket_path, with_port};
use crate::error::Error;

/// How TLS is spoken to servers: with which CAs, with which certificate of one's own, and which name is expected.
///
/// A server's certificate must be valid for the host by which you named the server. Other nodes of its cluster are known by
/// address: their certificates must be valid for that, or for one of the hosts that you named. Where neither is so, say
/// which name there is ([`Tls::with_server_name`]).
///
/// ```no_run
/// # fn example() -> Result<(), memring_client::Error> {
/// use memring_client::Tls;
///
/// let tls = Tls::with_ca("ca.crt")?.with_certificate("app.crt", "app.key")?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Tls {
    files: ClientFiles,
    expected: Option<String>,
    /// The hosts that people named.
    hosts: Vec<String>,
    loaded: Arc<Mutex<LoadedConfig>>,
}

/// What was read, and from what.
struct LoadedConfig {
    config: Arc<ClientConfig>,
    stamps: Vec<FileStamp>,
}

/// Another one means another file. `None` if there is none, for a moment or for good.
type FileStamp = Option<(SystemTime, u64)>;

impl Tls {
    /// Trusts the CAs of this system.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if the system has none.
    pub fn with_system_cas() -> Result<Self, Error> {
        Self::of(ClientFiles::default(), None, Vec::new())
    }

    /// Trusts the CAs in this file of PEM, and no others.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if the file is not what it should be, as of the others.
    pub fn with_ca(file: impl AsRef<Path>) -> Result<Self, Error> {
        Self::of(ClientFiles { ca: Some(file.as_ref().to_owned()), own: None }, None, Vec::new())
    }

    /// Shows this certificate to servers that ask for one. Both files are PEM.
    pub fn with_certificate(self, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Self, Error> {
        let own = Some((cert.as_ref().to_owned(), key.as_ref().to_owned()));
        Self::of(ClientFiles { own, ..self.files }, self.expected, self.hosts)
    }

    /// Expects certificates for this name, whatever servers are reached by.
    pub fn with_server_name(self, name: &str) -> Result<Self, Error> {
        server_name(name).map_err(|error| Error::Tls { at: name.to_owned(), why: error.to_string() })?;
        Ok(Self { expected: Some(name.to_owned()), ..self })
    }

    /// The same for a program that connects to these servers, and to nodes that they tell of by address: certificates of those
    /// may be for the hosts that are named here. [`Client`](crate::Client) does it by itself.
    pub fn for_cluster(&self, servers: &[String]) -> Result<Self, Error> {
        let named = servers.iter().filter(|server| socket_path(server).is_none());
        Self::of(self.files.clone(), self.expected.clone(), named.map(|server| host(server)).collect())
    }

    fn of(files: ClientFiles, expected: Option<String>, hosts: Vec<String>) -> Result<Self, Error> {
        let loaded = LoadedConfig { stamps: stamps(&files), config: load(&files, &hosts).map_err(file_error)? };
        Ok(Self { files, expected, hosts, loaded: Arc::new(Mutex::new(loaded)) })
    }

    /// What the files say now. Where they say nothing, perhaps as somebody is writing them, it is what they said before.
    fn config(&self) -> Arc<ClientConfig> {
        let stamps = stamps(&self.files);
        let mut last = self.loaded.lock();
        if last.stamps != stamps
            && let Ok(config) = load(&self.files, &self.hosts)
        {
            *last = LoadedConfig { config, stamps };
        }
        Arc::clone(&last.config)
    }

    /// The client's end of a connection to this server, for a program with its own sockets.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if no certificate can have such a name.
    pub fn session(&self, server: &str) -> Result<Session, Error> {
        let expected = server_name(self.expected.as_deref().unwrap_or(&host(server)));
        let session = expected.and_then(|name| Session::client(self.config(), name));
        session.map_err(|error| Error::Tls { at: server.to_owned(), why: error.to_string() })
    }

    /// Shakes hands with a server, which was named so. How long that may take is the caller's to say.
    pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        server: &str,
    ) -> Result<SecureStream<S>, Error> {
        let tls_error = |why: String| Error::Tls { at: server.to_owned(), why };
        SecureStream::establish(stream, self.session(server)?).await.map_err(|error| match TlsError::of(&error) {
            Some(error) => tls_error(error.to_string()),
            None => tls_error(format!("{error}; does it speak TLS?")),
        })
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { files, expected, .. } = self;
        f.debug_struct("Tls").field("files", files).field("expected", expected).finish_non_exhaustive()
    }
}

impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        (&self.files, &self.expected, &self.hosts) == (&other.files, &other.expected, &other.hosts)
    }
}

fn load(files: &ClientFiles, hosts: &[String]) -> Result<Arc<ClientConfig>, TlsError> {
    // What no certificate can name is told when it is dialled.
    cluster_config(files, hosts.iter().filter_map(|host| server_name(host).ok()).collect())
}

fn file_error(error: TlsError) -> Error {
    match error {
        TlsError::File { path, why } => Error::Tls { at: path.display().to_string(), why },
        error => Error::Tls { at: "TLS".to_owned(), why: error.to_string() },
    }
}

fn stamps(files: &ClientFiles) -> Vec<FileStamp> {
    let stamp = |file: &PathBuf| {
        let found = fs::metadata(file).ok()?;
        Some((found.modified().ok()?, found.len()))
    };
    let own = files.own.iter().flat_map(|(cert, key)| [cert, key]);
    files.ca.iter().chain(own).map(stamp).collect()
}

/// Without its port.
fn host(server: &str) -> String {
    let server = with_port(server);
    server.rsplit_once(':').map_or(server.as_str(), |(host, _port)| host).to_owned()
}
