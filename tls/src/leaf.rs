//! The certificate of a server or client, in a form that webpki verifies.
//!
//! webpki refuses two forms that `openssl` makes by default and accepts: version 1, and a self-signed certificate that
//! is marked as a CA. Such a certificate is [adapted](crate::adapted): its copy is of version 3, without the mark.

use std::borrow::Cow;
use std::net::IpAddr;

use der::Encode;
use der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, DnsName, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::adapted::{Adapted, OriginalSignature};
use crate::error::invalid_certificate;
use crate::provider;
use crate::x509::{ADDRESS, BASIC_CONSTRAINTS, Certificate, DNS_NAME, Extension, SUBJECT_ALT_NAME, VERSION_3};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CertificateUsage {
    Server,
    Client,
}

impl CertificateUsage {
    /// Its name in the extended key usage (RFC 5280, 4.2.1.12).
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Server => "serverAuth",
            Self::Client => "clientAuth",
        }
    }

    pub(crate) fn id(self) -> ObjectIdentifier {
        match self {
            Self::Server => const { ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1") },
            Self::Client => const { ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2") },
        }
    }
}

/// An end-entity certificate, re-encoded if webpki would refuse its original form.
#[derive(Debug)]
pub(crate) struct Leaf<'a> {
    adapted: Adapted<'a>,
    usage: CertificateUsage,
}

impl<'a> Leaf<'a> {
    /// `is_trusted` says that this certificate is itself in the trust store. Only then may it be marked as a CA.
    pub(crate) fn new(certificate: &'a [u8], usage: CertificateUsage, is_trusted: bool) -> Result<Self, Error> {
        let fields = Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        // Version 1 has no version field. With extensions it would be malformed, and is left for webpki to refuse.
        let needs_copy = match fields.tbs.version {
            None => fields.tbs.extensions.is_none(),
            Some(version) => is_trusted && version == VERSION_3,
        };

        let malformed = |_| CertificateError::BadEncoding;
        let encoded = if needs_copy {
            Cow::Owned(reencode_as_v3(&fields, usage).map_err(malformed)?)
        } else {
            Cow::Borrowed(certificate)
        };
        Ok(Self { adapted: Adapted::from_copy(certificate, encoded), usage })
    }

    /// Prepares a certificate without adding its common name as an alternative name, which only server usage does.
    pub(crate) fn as_issued(certificate: &'a [u8]) -> Result<Self, Error> {
        Self::new(certificate, CertificateUsage::Client, false)
    }

    /// Verifies the validity, the usage and the chain to one of the anchors. If `check_path` refuses a chain, the
    /// next one is tried.
    pub(crate) fn verify(
        &self,
        anchors: &[TrustAnchor<'_>],
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        check_path: &dyn Fn(&VerifiedPath<'_>) -> Result<(), webpki::Error>,
    ) -> Result<(), webpki::Error> {
        let adapted: Vec<_> = intermediates.iter().map(|certificate| Adapted::new(certificate)).collect();
        let intermediates: Vec<_> = adapted.iter().map(Adapted::certificate).collect();
        let chain: Vec<_> = [&self.adapted].into_iter().chain(&adapted).collect();

        let supported = provider().signature_verification_algorithms.all;
        let adapters: Vec<_> =
            supported.iter().map(|&algorithm| OriginalSignature { algorithm, chain: &chain }).collect();
        let algorithms: Vec<_> =
            adapters.iter().map(|adapter| adapter as &dyn SignatureVerificationAlgorithm).collect();

        let usage = match self.usage {
            CertificateUsage::Server => KeyUsage::server_auth(),
            CertificateUsage::Client => KeyUsage::client_auth(),
        };
        let certificate = self.certificate();
        let parsed = EndEntityCert::try_from(&certificate)?;
        parsed.verify_for_usage(&algorithms, anchors, &intermediates, now, usage, None, Some(check_path)).map(drop)
    }

    pub(crate) fn verify_name(&self, name: &ServerName<'_>) -> Result<(), Error> {
        if Certificate::parse(&self.certificate()).is_some_and(|fields| fields.alt_names().is_none()) {
            return Err(invalid_certificate(format!(
                "its certificate names no host: issue it again with {} in subjectAltName",
                name.to_str()
            )));
        }
        verify_server_name(&ParsedCertificate::try_from(&self.certificate())?, name)
    }

    fn certificate(&self) -> CertificateDer<'_> {
        self.adapted.certificate()
    }
}

/// Verifies that the other side of a TLS 1.2 handshake has the key of its certificate.
pub(crate) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls12_signature(message, &Leaf::as_issued(certificate)?.certificate(), signature, algorithms)
}

/// Verifies that the other side of a TLS 1.3 handshake has the key of its certificate.
pub(crate) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature(message, &Leaf::as_issued(certificate)?.certificate(), signature, algorithms)
}

/// The certificate as version 3 without basic constraints. A server without alternative names gets its common name as one, as
/// in OpenSSL. That also puts it under the name constraints of its CAs.
fn reencode_as_v3(original: &Certificate<'_>, usage: CertificateUsage) -> der::Result<Vec<u8>> {
    let needs_name = usage == CertificateUsage::Server && original.extension(SUBJECT_ALT_NAME).is_none();
    let names = original.common_name().filter(|_| needs_name).and_then(encode_alt_name);

    let mut copy = original.clone();
    copy.tbs.version = Some(VERSION_3);
    copy.tbs.issuer_unique_id = None;
    copy.tbs.subject_unique_id = None;

    let extensions = copy.tbs.extensions.get_or_insert_default();
    extensions.retain(|extension| extension.id != AnyRef::from(&BASIC_CONSTRAINTS));
    if let Some(names) = &names {
        extensions.push(Extension {
            id: AnyRef::from(&SUBJECT_ALT_NAME),
            critical: None,
            value: OctetStringRef::new(names)?,
        });
    }

    copy.to_der()
}

/// The value of subjectAltName with this host, if it is one.
fn encode_alt_name(host: &str) -> Option<Vec<u8>> {
    let encode = |tag, name: &[u8]| [AnyRef::new(tag, name).ok()?].to_der().ok();
    match host.parse() {
        Ok(IpAddr::V4(address)) => encode(ADDRESS, &address.octets()),
        Ok(IpAddr::V6(address)) => encode(ADDRESS, &address.octets()),
        Err(_) => {
            DnsName::try_from(host.strip_prefix("*.").unwrap_or(host)).ok()?;
            encode(DNS_NAME, host.as_bytes())
        }
    }
}
