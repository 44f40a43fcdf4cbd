//! Certificates in a form that webpki reads.
//!
//! If webpki would refuse a certificate only for its form, it gets a re-encoded copy. It makes all its checks on that
//! copy, except that the issuer's signature is checked against the original bytes.

use std::borrow::Cow;

use der::Encode;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};

use crate::policies::clear_critical_flags;
use crate::x509::{Certificate, signed_bytes};

/// A certificate, with its copy if it needs one.
#[derive(Debug)]
pub(crate) struct Adapted<'a> {
    original: &'a [u8],
    /// What webpki reads: the original, or its copy.
    encoded: Cow<'a, [u8]>,
}

impl<'a> Adapted<'a> {
    /// Adapts any certificate of a chain. A malformed one is left for webpki to refuse.
    pub(crate) fn new(original: &'a [u8]) -> Self {
        Self::from_copy(original, Cow::Borrowed(original))
    }

    /// Like [`Self::new`], for a certificate that the caller has re-encoded.
    pub(crate) fn from_copy(original: &'a [u8], copy: Cow<'a, [u8]>) -> Self {
        let encoded = without_critical_policies(&copy).map_or(copy, Cow::Owned);
        Self { original, encoded }
    }

    pub(crate) fn certificate(&self) -> CertificateDer<'_> {
        CertificateDer::from(&*self.encoded)
    }

    /// If `message` is the signed part of the copy, returns that of the original.
    fn original_of(&self, message: &[u8]) -> Option<&'a [u8]> {
        let Cow::Owned(copy) = &self.encoded else { return None };
        if signed_bytes(copy).ok()? != message {
            return None;
        }

        signed_bytes(self.original).ok()
    }
}

/// Wraps a signature algorithm. When webpki asks to verify a copy, it verifies the original, which is what was signed.
///
/// A copy gains no rights: it has the key and the issuer of its original, and is marked as a CA only if that is.
#[derive(Debug)]
pub(crate) struct OriginalSignature<'a> {
    pub(crate) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(crate) chain: &'a [&'a Adapted<'a>],
}

impl SignatureVerificationAlgorithm for OriginalSignature<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = self.chain.iter().find_map(|adapted| adapted.original_of(message)).unwrap_or(message);
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Returns a copy if the certificate has critical [policies](crate::policies).
fn without_critical_policies(certificate: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Certificate::parse(certificate)?;
    if clear_critical_flags(&mut fields) { fields.to_der().ok() } else { None }
}
