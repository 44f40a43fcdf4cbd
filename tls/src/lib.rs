//! TLS for all ends of memring's connections, by rustls: certificates from files, and a connection as bytes in and bytes out.
//!
//! Must not know sockets, nor what is said on a connection.
//!
//! ```text
//! files        certificates and keys as people save them     session    one end of a connection
//! certificate  its fields, names and expiry                  stream     the same over a stream of tokio
//! der          how they are encoded                          socket     a session over a socket that never waits
//! algorithms   names of those that are not supported         peers      links between nodes, and whose they are
//! identity     the own certificate and key                   server     who is asked for a certificate
//! trust        CAs, and chains to them                       client     which server is trusted
//! leaf         version 1 and self-signed certificates        known      which names a server may have
//! gossip       packets between nodes, sealed                 authority  certificates for those who have none
//! keyring      the keys of that                              error      what went wrong, for people
//! ```

mod algorithms;
#[cfg(feature = "authority")]
mod authority;
mod certificate;
mod client;
mod der;
mod error;
mod files;
mod gossip;
mod identity;
mod keyring;
mod leaf;
mod peers;
mod server;
mod session;
mod socket;
#[cfg(feature = "tokio")]
mod stream;
mod trust;
mod verifier;

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
pub use rustls::{ClientConfig, ServerConfig};

#[cfg(feature = "authority")]
pub use self::authority::{Authority, CertifiedKeyPem, Validity};
pub use self::certificate::CertificateInfo;
pub use self::client::{ClientFiles, client_config, cluster_config, own_node_config, server_name};
pub use self::error::TlsError;
pub use self::files::read_text;
pub use self::gossip::{ENVELOPE_BYTES, GossipSeal, OpenError, OpenedPacket};
pub use self::keyring::Keyring;
pub use self::peers::{PeerConfigs, PeerNames};
pub use self::server::{MinVersion, ServerCredentials, ServerFiles, Verify, server_config};
pub use self::session::{CIPHERTEXT_BYTES_MAX, PLAIN_BYTES_MAX, RECORD_OVERHEAD_BYTES, Session};
#[cfg(feature = "tokio")]
pub use self::stream::SecureStream;

/// What a client begins with that speaks TLS: the type of a record that holds a handshake (RFC 8446, 5.1).
pub const TLS_HANDSHAKE: u8 = 0x16;

/// When the certificate in a file ends, in seconds since 1970.
pub fn certificate_expiry(path: &Path) -> Option<u64> {
    CertificateInfo::read(path).ok().and_then(|info| info.expires.try_into().ok())
}

/// Bytes that nobody can guess.
pub fn random_bytes<const COUNT: usize>() -> std::io::Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    let filled = ::ring::rand::SecureRandom::fill(&::ring::rand::SystemRandom::new(), &mut bytes);
    filled.map(|()| bytes).map_err(|_| std::io::Error::other("the system has no random numbers"))
}

/// The cryptography of all connections.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[cfg(all(test, feature = "authority"))]
mod tests;
