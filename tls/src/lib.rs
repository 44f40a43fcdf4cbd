//! TLS for all ends of memring's connections, by rustls: certificates from files, and a connection as bytes in and bytes out.
//!
//! Must not know sockets, nor what is said on a connection.
//!
//! ```text
//! files        certificates and keys as people save them     session    one end of a connection
//! certificate  what one says: names, and when it ends        stream     the same over a stream of tokio
//! server       who is asked for a certificate                peers      links between nodes, and whose they are
//! client       which server is trusted                       authority  certificates for those who have none
//! known        the same where a name alone does not tell     socket     a session over a socket that never waits
//! gossip       packets between nodes, sealed                 keyring    the keys of that
//! ```

#[cfg(feature = "authority")]
mod authority;
mod certificate;
mod client;
mod files;
mod gossip;
mod keyring;
mod known;
mod peers;
mod server;
mod session;
mod socket;
#[cfg(feature = "tokio")]
mod stream;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
pub use rustls::{ClientConfig, ServerConfig};

#[cfg(feature = "authority")]
pub use self::authority::{Authority, Signed, Validity};
pub use self::certificate::Facts;
pub use self::client::{ClientFiles, client_config, cluster_config, own_node_config, server_name};
pub use self::files::text_of;
pub use self::gossip::{ENVELOPE_BYTES, GossipSeal, Opened, Refusal};
pub use self::keyring::Keyring;
pub use self::peers::{PeerConfigs, PeerNames};
pub use self::server::{MinVersion, ServerFiles, Verify, server_config, server_config_with_suites};
pub use self::session::{PLAIN_BYTES_MAX, SEALED_BYTES_MAX, Session};
#[cfg(feature = "tokio")]
pub use self::stream::SecureStream;

/// What a client begins with that speaks TLS: the type of a record that holds a handshake (RFC 8446, 5.1).
pub const TLS_HANDSHAKE: u8 = 0x16;

/// Why a connection or its configuration cannot be had.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is not what it should be.
    #[error("{}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong, for people.
        why: String,
    },
    /// What the other side sent, or who it is.
    #[error("{}", told(.0))]
    Connection(#[from] rustls::Error),
    /// The other side speaks something else.
    #[error("the other side does not speak TLS")]
    NotTls,
    /// Its messages do not end.
    #[error("the other side's handshake has more than {} bytes", session::PARTIAL_BYTES_MAX)]
    TooLong,
    /// A host or node that no certificate can name.
    #[error("{0:?} cannot be the name in a certificate: letters, digits, hyphens and dots can")]
    Name(String),
}

impl TlsError {
    /// What broke a stream, if it was this.
    pub fn of(error: &std::io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// Whether the other side does not accept what it was shown. In TLS 1.3 it says so only after the first words to it, which
    /// it has not read then.
    pub fn is_refusal(&self) -> bool {
        use rustls::AlertDescription as Alert;
        let Self::Connection(rustls::Error::AlertReceived(alert)) = self else { return false };
        let about_certificates = [
            Alert::AccessDenied,
            Alert::BadCertificate,
            Alert::CertificateExpired,
            Alert::CertificateRequired,
            Alert::CertificateRevoked,
            Alert::CertificateUnknown,
            Alert::DecryptError,
            Alert::UnknownCA,
            Alert::UnsupportedCertificate,
        ];
        about_certificates.contains(alert)
    }

    fn file(path: &Path, why: impl ToString) -> Self {
        Self::File { path: path.to_owned(), why: why.to_string() }
    }
}

impl From<TlsError> for std::io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// rustls's errors in words that say what to do, where its own are for programmers.
fn told(error: &rustls::Error) -> String {
    use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
    match error {
        // Two CAs may have one name.
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate comes from an unknown CA".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "its certificate has expired".to_owned()
        }
        Error::InvalidCertificate(CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }) => {
            "its certificate is not valid yet; are the clocks right?".to_owned()
        }
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "its certificate is for another name".to_owned(),
        Error::NoCertificatesPresented => "it has shown no certificate".to_owned(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the other side asks for a certificate".to_owned()
        }
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other side does not know the CA of our certificate".to_owned()
        }
        Error::AlertReceived(alert) => format!("the other side refused: {alert:?}"),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the other side does not speak TLS".to_owned(),
        error => error.to_string(),
    }
}

/// When the certificate in a file ends, in seconds since 1970.
pub fn certificate_ends(path: &Path) -> Option<u64> {
    Facts::read(path).ok().and_then(|facts| facts.expires.try_into().ok())
}

/// Bytes that nobody can guess.
pub fn unpredictable<const COUNT: usize>() -> std::io::Result<[u8; COUNT]> {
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
