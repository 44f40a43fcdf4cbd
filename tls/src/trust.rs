//! The certificates that one side trusts, and the verification of the other side's chain against them.

use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, ExtendedKeyPurpose, RootCertStore};

use crate::algorithms::{USABLE_KEYS, USABLE_SIGNATURES, unsupported_public_key, unsupported_signature};
use crate::certificate::CertificateFields;
use crate::error::invalid_certificate;
use crate::leaf::{CertificateUsage, Leaf};
use crate::{TlsError, files};

/// Where Linux distributions keep the CAs that everybody trusts: Debian, Alpine and Arch; Fedora and RHEL; openSUSE.
const SYSTEM_AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

/// CAs and self-signed certificates of one file.
#[derive(Debug)]
pub(crate) struct TrustStore {
    path: PathBuf,
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl TrustStore {
    pub(crate) fn empty() -> Self {
        Self { path: PathBuf::new(), certificates: Vec::new(), roots: RootCertStore::empty() }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, TlsError> {
        let (certificates, mut roots) = (files::certificates(path)?, RootCertStore::empty());
        for certificate in &certificates {
            let added = roots.add(certificate.clone());
            added.map_err(|error| TlsError::file(path, format!("not a CA certificate: {error}")))?;
        }
        Ok(Self { path: path.to_owned(), certificates, roots })
    }

    pub(crate) fn system() -> Result<Self, TlsError> {
        let found = SYSTEM_AUTHORITIES.iter().map(Path::new).find(|path| path.exists());
        let path = found.unwrap_or(Path::new(SYSTEM_AUTHORITIES[0]));
        let (certificates, mut roots) = (files::certificates(path)?, RootCertStore::empty());
        // One malformed certificate among hundreds must not make the others unusable.
        let (added, _malformed) = roots.add_parsable_certificates(certificates.iter().cloned());
        if added == 0 {
            return Err(TlsError::file(path, "no CA certificates are there"));
        }
        Ok(Self { path: path.to_owned(), certificates, roots })
    }

    /// The names that help a client to choose its certificate.
    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.roots.subjects()
    }

    /// Returns why one of the certificates cannot verify anything.
    pub(crate) fn unusable(&self) -> Option<TlsError> {
        let algorithm =
            self.certificates.iter().find_map(|found| unsupported_public_key(&CertificateFields::parse(found)?))?;
        let why = format!("a CA has an unsupported key ({algorithm}), so its certificates are refused: {USABLE_KEYS}");
        Some(TlsError::file(&self.path, why))
    }

    /// Verifies a certificate's signatures, validity and usage. The caller verifies a server's name with the result.
    pub(crate) fn verify<'a>(
        &self,
        certificate: &'a CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: CertificateUsage,
        now: UnixTime,
    ) -> Result<Leaf<'a>, Error> {
        let fields = CertificateFields::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        if let Some(algorithm) = unsupported_public_key(&fields) {
            let why = format!("its certificate has an unsupported key ({algorithm}): {USABLE_KEYS}");
            return Err(invalid_certificate(why));
        }
        let is_trusted = fields.is_self_issued() && self.certificates.iter().any(|found| found == certificate);
        let leaf = Leaf::new(certificate, usage, is_trusted)?;
        match leaf.verify(&self.roots.roots, intermediates, now) {
            Ok(()) => Ok(leaf),
            // A self-signed certificate that is not in the store: the real fault is that nobody trusts it.
            Err(webpki::Error::CaUsedAsEndEntity) if fields.is_self_issued() => {
                Err(CertificateError::UnknownIssuer.into())
            }
            Err(error) if is_about_signature(&error) => {
                let why = self.unsupported_in_chain(fields, intermediates);
                Err(why.map_or_else(|| CertificateError::BadSignature.into(), invalid_certificate))
            }
            Err(error) => Err(translate(error, usage)),
        }
    }

    /// The first algorithm on the way from a certificate to its CA that cannot be verified.
    fn unsupported_in_chain(
        &self,
        leaf: CertificateFields<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<String> {
        let intermediates = intermediates.iter().filter_map(|found| CertificateFields::parse(found));
        let chain: Vec<_> = [leaf].into_iter().chain(intermediates.filter(|found| !found.is_self_issued())).collect();
        let is_issuer =
            |ca: &CertificateFields<'_>| chain.iter().any(|found| found.issuer.content == ca.subject.content);
        let mut cas = self.certificates.iter().filter_map(|found| CertificateFields::parse(found)).filter(is_issuer);
        if let Some(algorithm) = cas.find_map(|ca| unsupported_public_key(&ca)) {
            return Some(format!(
                "its CA in {} has an unsupported key ({algorithm}): {USABLE_KEYS}",
                self.path.display()
            ));
        }
        if let Some(algorithm) = chain.iter().find_map(unsupported_public_key) {
            return Some(format!("its intermediate CA has an unsupported key ({algorithm}): {USABLE_KEYS}"));
        }
        let algorithm = chain.iter().find_map(unsupported_signature)?;
        Some(format!("its certificate has an unsupported signature ({algorithm}): {USABLE_SIGNATURES}"))
    }
}

fn is_about_signature(error: &webpki::Error) -> bool {
    matches!(
        error,
        webpki::Error::InvalidSignatureForPublicKey
            | webpki::Error::UnsupportedSignatureAlgorithmContext(_)
            | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
    )
}

/// Converts a webpki error to a rustls error, from which rustls chooses the alert to send.
pub(crate) fn translate(error: webpki::Error, usage: CertificateUsage) -> Error {
    let why = match error {
        webpki::Error::UnknownIssuer => return CertificateError::UnknownIssuer.into(),
        webpki::Error::CertExpired { .. } | webpki::Error::InvalidCertValidity => {
            return CertificateError::Expired.into();
        }
        webpki::Error::CertNotValidYet { .. } => return CertificateError::NotValidYet.into(),
        webpki::Error::RequiredEkuNotFoundContext(_) => {
            let required = if usage == CertificateUsage::Server {
                ExtendedKeyPurpose::ServerAuth
            } else {
                ExtendedKeyPurpose::ClientAuth
            };
            return CertificateError::InvalidPurposeContext { required, presented: Vec::new() }.into();
        }
        webpki::Error::CaUsedAsEndEntity => {
            "its certificate is marked as a CA: issue it again with basicConstraints=CA:FALSE".to_owned()
        }
        webpki::Error::EndEntityUsedAsCa | webpki::Error::UnsupportedCertVersion => {
            "its chain has an issuer that is neither trusted nor marked with basicConstraints=CA:TRUE".to_owned()
        }
        webpki::Error::NameConstraintViolation => "its certificate has a name that its CA may not sign".to_owned(),
        error => format!("its certificate is invalid: {error}"),
    };
    invalid_certificate(why)
}
