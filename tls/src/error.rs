//! TLS errors, with messages that say how to fix them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, Error, ExtendedKeyPurpose, InvalidMessage, OtherError};

use crate::session;

/// An error in a TLS connection or in its configuration.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate, key or token file is unreadable or invalid.
    #[error("{}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// The other side violated the protocol, or one side refused the other's certificate.
    #[error("{}", describe(.0))]
    Connection(#[from] Error),
    /// The other side does not use TLS.
    #[error("the other side does not speak TLS")]
    NotTls,
    /// The other side's handshake messages exceed the size limit.
    #[error("the other side's handshake has more than {} bytes", session::PARTIAL_BYTES_MAX)]
    TooLong,
    /// A host or node that no certificate can name.
    #[error("{0:?} cannot be the name in a certificate: letters, digits, hyphens and dots can")]
    Name(String),
}

impl TlsError {
    /// Returns the TLS error inside an I/O error, if there is one.
    pub fn of(error: &std::io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// Whether the other side has refused our certificate. In TLS 1.3, that shows only after the first application data
    /// was sent, which the other side has then not read.
    pub fn is_refusal(&self) -> bool {
        use rustls::AlertDescription as Alert;
        let Self::Connection(Error::AlertReceived(alert)) = self else { return false };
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

    /// Whether this side has refused the other side's certificate, or the lack of one.
    pub fn is_bad_certificate(&self) -> bool {
        matches!(self, Self::Connection(Error::InvalidCertificate(_))) || self.is_missing_certificate()
    }

    /// Whether the other side has shown no certificate where one is required.
    pub fn is_missing_certificate(&self) -> bool {
        matches!(self, Self::Connection(Error::NoCertificatesPresented))
    }

    pub(crate) fn file(path: &Path, why: impl ToString) -> Self {
        Self::File { path: path.to_owned(), why: why.to_string() }
    }
}

impl From<TlsError> for std::io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RejectionReason(String);

pub(crate) fn invalid_certificate(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(RejectionReason(why)))).into()
}

/// Formats a rustls error for operators, where its own message is meant for programmers.
fn describe(error: &Error) -> String {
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
        Error::InvalidCertificate(CertificateError::InvalidPurposeContext { required, .. }) => {
            let usage = if *required == ExtendedKeyPurpose::ServerAuth { "serverAuth" } else { "clientAuth" };
            format!("its certificate is for another purpose: issue it again with {usage} in extendedKeyUsage")
        }
        Error::InvalidCertificate(CertificateError::Other(OtherError(why))) => why.to_string(),
        Error::NoCertificatesPresented => "it has shown no certificate".to_owned(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the other side requires a certificate".to_owned()
        }
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other side does not know the CA of our certificate".to_owned()
        }
        Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "the other side refused the handshake: it may require a certificate, or have an unsupported key (P-521, \
             RSA-PSS, Ed448)"
                .to_owned()
        }
        Error::AlertReceived(alert) => format!("the other side refused: {alert:?}"),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the other side does not speak TLS".to_owned(),
        error => error.to_string(),
    }
}
