//! Clients' sockets: TCP and Unix sockets as one type of stream.
//!
//! Must not know what is said on them, or who may connect (`acceptor`).

use std::fmt;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use tokio::net::{TcpListener, UnixListener};

use crate::config::ListenTls;
use crate::reactor::RawStream;

/// One end of a connection, or where a listener listens; shown as memcached shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Endpoint {
    Tcp(SocketAddr),
    /// The path of the socket; clients have none of their own and are shown with it too.
    Unix(Arc<str>),
}

impl Endpoint {
    /// A listener on `::` tells addresses of IPv4 as such of IPv6.
    fn of(address: SocketAddr) -> Self {
        Self::Tcp(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    /// Its address, if it has one of its own.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Tcp(address) => Some(address.ip()),
            Self::Unix(_) => None,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address @ SocketAddr::V4(_)) => write!(f, "tcp:{address}"),
            Self::Tcp(address @ SocketAddr::V6(_)) => write!(f, "tcp6:{address}"),
            Self::Unix(path) => write!(f, "unix:{path}"),
        }
    }
}

/// What goes before each key that the clients of a listener name.
pub(crate) type KeyPrefix = Arc<[u8]>;

/// Listens for clients.
pub(crate) enum ClientListener {
    Tcp {
        listener: TcpListener,
        address: SocketAddr,
        tls: ListenTls,
        protocol: Option<&'static str>,
        prefix: Option<KeyPrefix>,
    },
    /// The file goes first, so that nobody finds one that is about to be nobody's.
    Unix(SocketFile, UnixListener),
}

/// A client that has come, with both its ends.
pub(crate) struct AcceptedClient {
    pub(crate) stream: RawStream,
    pub(crate) from: Endpoint,
    pub(crate) to: Endpoint,
}

impl ClientListener {
    /// Where it listens.
    pub(crate) fn endpoint(&self) -> Endpoint {
        match self {
            Self::Tcp { address, .. } => Endpoint::Tcp(*address),
            Self::Unix(file, _) => file.endpoint(),
        }
    }

    /// The same as `--listen` has it, with what goes before keys.
    pub(crate) fn describe(&self) -> String {
        let prefix = self.prefix().map(|prefix| format!("/{}", prefix.escape_ascii()));
        format!("{}{}", self.endpoint(), prefix.unwrap_or_default())
    }

    /// What of TLS its clients speak. Those of this host are among themselves.
    pub(crate) fn tls(&self) -> ListenTls {
        if let Self::Tcp { tls, .. } = self { *tls } else { ListenTls::Disabled }
    }

    /// The protocol of its clients, if it has one of its own.
    pub(crate) fn protocol(&self) -> Option<&'static str> {
        if let Self::Tcp { protocol, .. } = self { *protocol } else { None }
    }

    /// What goes before the keys that its clients name.
    pub(crate) fn prefix(&self) -> Option<&KeyPrefix> {
        if let Self::Tcp { prefix, .. } = self { prefix.as_ref() } else { None }
    }

    /// The next client.
    pub(crate) async fn accept(&self) -> io::Result<AcceptedClient> {
        match self {
            Self::Tcp { listener, address, .. } => {
                let (stream, from) = listener.accept().await?;
                // Which of the host's addresses it came to, where all of them are listened on.
                let to = stream.local_addr().unwrap_or(*address);
                let stream = RawStream::Tcp(stream.into_std()?);
                Ok(AcceptedClient { stream, from: Endpoint::of(from), to: Endpoint::of(to) })
            }
            Self::Unix(file, listener) => {
                let (stream, _unnamed) = listener.accept().await?;
                let endpoint = Endpoint::Unix(Arc::clone(&file.path));
                let stream = RawStream::Unix(stream.into_std()?);
                Ok(AcceptedClient { stream, from: endpoint.clone(), to: endpoint })
            }
        }
    }
}

/// The file of a Unix socket of ours; removed when dropped, unless another has taken its place.
#[derive(Debug)]
pub(crate) struct SocketFile {
    path: Arc<str>,
    device: u64,
    inode: u64,
}

impl SocketFile {
    pub(crate) fn of(path: Arc<str>) -> io::Result<Self> {
        let file = fs::symlink_metadata(&*path)?;
        Ok(Self { path, device: file.dev(), inode: file.ino() })
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        Endpoint::Unix(Arc::clone(&self.path))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_ours = |file: fs::Metadata| (file.dev(), file.ino()) == (self.device, self.inode);
        if fs::symlink_metadata(&*self.path).is_ok_and(is_ours)
            && let Err(error) = fs::remove_file(&*self.path)
        {
            tracing::warn!(path = %self.path, %error, "cannot delete the socket file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_shown_as_memcached_shows_them() {
        let tcp = |text: &str| Endpoint::Tcp(text.parse().expect("an address"));
        for (endpoint, describe) in [
            (tcp("127.0.0.1:11211"), "tcp:127.0.0.1:11211"),
            (tcp("[::1]:5"), "tcp6:[::1]:5"),
            (Endpoint::Unix("/run/m.sock".into()), "unix:/run/m.sock"),
        ] {
            assert_eq!(endpoint.to_string(), describe);
        }
    }
}
