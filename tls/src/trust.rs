//! The certificates that one side trusts, and the verification of the other side's chain against them.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, ExtendedKeyPurpose, RootCertStore};
use webpki::VerifiedPath;

use crate::algorithms::{USABLE_KEYS, USABLE_SIGNATURES, unsupported_public_key, unsupported_signature};
use crate::error::invalid_certificate;
use crate::issuer::Issuer;
use crate::leaf::{CertificateUsage, Leaf};
use crate::unsupported::Unsupported;
use crate::x509::Certificate;
use crate::{CaReport, TlsError, files};

/// Stands for the path in messages about the CAs of the system, which can be in many files.
const SYSTEM: &str = "the system's trust store";

/// CAs and self-signed certificates of one file.
#[derive(Debug)]
pub(crate) struct TrustStore {
    path: PathBuf,
    certificates: Vec<CertificateDer<'static>>,
    /// The trust anchor of each certificate, in the same order.
    roots: RootCertStore,
}

impl TrustStore {
    pub(crate) fn empty() -> Self {
        Self { path: PathBuf::new(), certificates: Vec::new(), roots: RootCertStore::empty() }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, TlsError> {
        let mut store = Self { path: path.to_owned(), ..Self::empty() };
        for certificate in files::certificates(path)? {
            store.add(certificate).map_err(|error| TlsError::file(path, format!("not a CA certificate: {error}")))?;
        }
        Ok(store)
    }

    /// Reads the CAs of the system, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    pub(crate) fn system() -> Result<Self, TlsError> {
        let found = rustls_native_certs::load_native_certs();

        let mut store = Self { path: SYSTEM.into(), ..Self::empty() };
        for certificate in found.certs {
            // One malformed certificate among hundreds must not make the others unusable.
            let _ = store.add(certificate);
        }

        if store.certificates.is_empty() {
            let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
            let why = format!("no CA certificates are there{cause}: install them, or name a PEM file in SSL_CERT_FILE");
            return Err(TlsError::file(&store.path, why));
        }
        Ok(store)
    }

    pub(crate) fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        Certificate::parse(&certificate).ok_or(CertificateError::BadEncoding)?;
        self.roots.add(certificate.clone())?;
        self.certificates.push(certificate);
        Ok(())
    }

    pub(crate) fn report_cas(&self, report: &mut CaReport, usages: &[CertificateUsage], now_s: u64) {
        report.add(&self.path, (1..).zip(&self.certificates), usages, now_s);
        report.add_unsupported(&self.path, &self.certificates, Unsupported::name_constraints);
    }

    /// The names that help a client to choose its certificate.
    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.roots.subjects()
    }

    /// Returns why one of the certificates cannot verify anything.
    pub(crate) fn unusable(&self) -> Option<TlsError> {
        let algorithm =
            self.certificates.iter().find_map(|found| unsupported_public_key(&Certificate::parse(found)?))?;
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
        let fields = Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        if let Some(algorithm) = unsupported_public_key(&fields) {
            let why = format!("its certificate has an unsupported key ({algorithm}): {USABLE_KEYS}");
            return Err(invalid_certificate(why));
        }
        let is_trusted = fields.is_self_issued() && self.certificates.iter().any(|found| found == certificate);
        let leaf = Leaf::new(certificate, usage, is_trusted)?;

        // webpki's errors cannot carry a reason of ours.
        let refused_issuer = Cell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_issuers(certificate, path, usage, now).map_err(|error| {
                refused_issuer.set(Some(error));
                webpki::Error::UnknownIssuer
            })
        };
        let verified = leaf.verify(&self.roots.roots, intermediates, now, &check_path);
        if let (Err(_), Some(error)) = (&verified, refused_issuer.take()) {
            return Err(error);
        }

        match verified {
            Ok(()) => Ok(leaf),
            // A self-signed certificate that is not in the store: the real fault is that nobody trusts it.
            Err(webpki::Error::CaUsedAsEndEntity) if fields.is_self_issued() => {
                Err(CertificateError::UnknownIssuer.into())
            }
            Err(error) if is_about_signature(&error) => {
                let why = self.unsupported_in_chain(fields, intermediates);
                Err(why.map_or_else(|| CertificateError::BadSignature.into(), invalid_certificate))
            }
            Err(error) => {
                let why = self.unsupported_extension(&error, fields, intermediates);
                Err(why.map_or_else(|| translate(error, usage), invalid_certificate))
            }
        }
    }

    /// Checks that each issuer on a path with valid signatures may issue certificates.
    fn check_issuers(
        &self,
        leaf: &CertificateDer<'_>,
        path: &VerifiedPath<'_>,
        usage: CertificateUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        // Anchors are compared by address, because that of a renewed CA equals that of its expired certificate.
        let position = self.roots.roots.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let root = &self.certificates[position.ok_or(CertificateError::UnknownIssuer)?];
        if root == leaf {
            // A pinned certificate needs no issuer.
            return Ok(());
        }

        let intermediates = path.intermediate_certificates().map(webpki::Cert::der);
        let mut cas_below = 0;
        for certificate in intermediates.chain([CertificateDer::from(&**root)]) {
            let issuer = Issuer::parse(&certificate).ok_or(CertificateError::BadEncoding)?;
            if let Err(fault) = issuer.check(usage, cas_below, now.as_secs()) {
                return Err(invalid_certificate(format!(
                    "its certificate has an issuer ({}) that {fault}",
                    issuer.name()
                )));
            }

            // A CA's certificate for its own new key does not count (RFC 5280, 4.2.1.9).
            cas_below += u64::from(!issuer.is_self_issued());
        }
        Ok(())
    }

    /// Names the certificate and the extension, if webpki has failed because it cannot check one.
    fn unsupported_extension(
        &self,
        error: &webpki::Error,
        leaf: Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<String> {
        let intermediates = intermediates.iter().filter_map(|found| Certificate::parse(found));
        let chain: Vec<_> = [leaf].into_iter().chain(intermediates).collect();

        let (name, extension) = match error {
            webpki::Error::UnsupportedCriticalExtension => {
                chain.iter().find_map(|found| Some((found.display_name(), Unsupported::critical_extension(found)?)))?
            }
            webpki::Error::NameConstraintViolation => self.unsupported_constraint(&chain)?,
            _ => return None,
        };
        Some(format!("a certificate in its chain ({name}) {extension}"))
    }

    /// Finds a name constraint that affects the chain and cannot be checked, and the name of its CA.
    fn unsupported_constraint(&self, chain: &[Certificate<'_>]) -> Option<(String, Unsupported)> {
        let trusted = self.certificates.iter().filter_map(|found| Certificate::parse(found));
        let is_issuer = |ca: &Certificate<'_>| chain.iter().any(|found| found.tbs.issuer == ca.tbs.subject);

        chain.iter().cloned().chain(trusted).filter(is_issuer).find_map(|ca| {
            let others = chain.iter().filter(|found| found.tbs.subject != ca.tbs.subject);
            let mut constraints = Unsupported::name_constraints(&ca).into_iter();
            let constraint = constraints.find(|constraint| others.clone().any(|found| constraint.affects(found)))?;
            Some((ca.display_name(), constraint))
        })
    }

    /// The first algorithm on the way from a certificate to its CA that cannot be verified.
    fn unsupported_in_chain(&self, leaf: Certificate<'_>, intermediates: &[CertificateDer<'_>]) -> Option<String> {
        let intermediates = intermediates.iter().filter_map(|found| Certificate::parse(found));
        let chain: Vec<_> = [leaf].into_iter().chain(intermediates.filter(|found| !found.is_self_issued())).collect();
        let is_issuer = |ca: &Certificate<'_>| chain.iter().any(|found| found.tbs.issuer == ca.tbs.subject);
        let mut cas = self.certificates.iter().filter_map(|found| Certificate::parse(found)).filter(is_issuer);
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
