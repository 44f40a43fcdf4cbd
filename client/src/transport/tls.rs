//! TLS settings: the trusted CAs, the client certificate and the expected server name.
//!
//! Files are reloaded when they change, so a client keeps working when certificates are renewed.

use std::fmt;
use std::fs;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use memring_tls::{ClientConfig, ClientFiles, SecureStream, Session, TlsError, cluster_config, server_name};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::Error;
use crate::transport::address::{socket_path, with_port};

/// TLS settings: the trusted CAs, the client certificate, and the expected server name.
///
/// A server's certificate must be valid for the host name that you connected to. The other nodes of its cluster are
/// known by address, so their certificates must be valid for that address or for one of your host names. Otherwise, set
/// the name with [`Tls::with_server_name`].
///
/// ```no_run
/// # fn example() -> Result<(), memring_client::Error> {
/// use memring_client::{Client, Tls};
///
/// let builder = Client::builder().tls(Tls::with_ca("ca.crt")?.with_certificate("app.crt", "app.key")?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Tls {
    files: ClientFiles,
    expected: Option<String>,
    /// The host names of the seeds.
    hosts: Vec<String>,
    loaded: Arc<Mutex<LoadedConfig>>,
}

// Released programs may pass an `Access` to `catch_unwind`. A panic cannot leave a configuration half loaded.
impl UnwindSafe for Tls {}
impl RefUnwindSafe for Tls {}

/// A loaded configuration, and the state of its files at that time.
struct LoadedConfig {
    config: Arc<ClientConfig>,
    stamps: Vec<FileStamp>,
}

/// A file's modification time and length, to detect changes. `None` if the file is missing.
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

    /// Trusts only the CAs in this PEM file.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if the file is unreadable or invalid. The same holds for the other methods that take files.
    pub fn with_ca(file: impl AsRef<Path>) -> Result<Self, Error> {
        Self::of(ClientFiles { ca: Some(file.as_ref().to_owned()), own: None }, None, Vec::new())
    }

    /// Presents this certificate to servers that request one. Both files are PEM.
    pub fn with_certificate(self, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Self, Error> {
        let own = Some((cert.as_ref().to_owned(), key.as_ref().to_owned()));
        Self::of(ClientFiles { own, ..self.files }, self.expected, self.hosts)
    }

    /// Expects certificates for this name, whatever address a server is reached by.
    pub fn with_server_name(self, name: &str) -> Result<Self, Error> {
        server_name(name).map_err(|error| Error::Tls { at: name.to_owned(), why: error.to_string() })?;
        Ok(Self { expected: Some(name.to_owned()), ..self })
    }

    /// Returns settings for a program that connects to these servers, and by address to the nodes that they report. The
    /// certificates of those nodes may be for these servers' host names. [`Client`](crate::Client) does this itself.
    pub fn for_cluster(&self, servers: &[String]) -> Result<Self, Error> {
        let named = servers.iter().filter(|server| socket_path(server).is_none());
        Self::of(self.files.clone(), self.expected.clone(), named.map(|server| host(server)).collect())
    }

    fn of(files: ClientFiles, expected: Option<String>, hosts: Vec<String>) -> Result<Self, Error> {
        let loaded = LoadedConfig { stamps: stamps(&files), config: load(&files, &hosts).map_err(file_error)? };
        Ok(Self { files, expected, hosts, loaded: Arc::new(Mutex::new(loaded)) })
    }

    /// Returns the current configuration, and reloads it if a file has changed. If that fails, perhaps because a file
    /// is being written, the previous one stays.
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

    /// Performs the TLS handshake with `server`. The caller applies the timeout.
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
    // A host that is not a valid certificate name is skipped here, and reported when it is dialled.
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

fn host(server: &str) -> String {
    let server = with_port(server);
    server.rsplit_once(':').map_or(server.as_str(), |(host, _port)| host).to_owned()
}
