//! A certificate authority of one's own, for those who have none: it signs for nodes and clients alike.
//!
//! Must not know where files are, nor the time.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData,
};

use crate::{TlsError, files};

/// How long before `now` certificates are valid: clocks differ.
const CLOCK_SKEW: Duration = Duration::from_secs(60 * 60);

/// A certificate or a CA's, and its private key, as PEM.
#[derive(Clone)]
pub struct CertifiedKeyPem {
    /// The certificate.
    pub cert: String,
    /// Its private key, which is nobody else's business.
    pub key: String,
}

/// From when and how long a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The time now.
    pub now: SystemTime,
    /// How long from then.
    pub duration: Duration,
}

/// How all of them are called: so the key alone tells what a certificate is signed with.
const NAME: &str = "memring CA";

/// See the top of the file.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// A new one, with its certificate.
    pub fn new(validity: Validity) -> Result<(Self, CertifiedKeyPem), Error> {
        let (params, key) = (ca_params(validity)?, KeyPair::generate()?);
        let signed = CertifiedKeyPem { cert: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok((Self(Issuer::new(params, key)), signed))
    }

    /// One that was made earlier, by its private key.
    pub fn from_key(key: &str, validity: Validity) -> Result<Self, Error> {
        Ok(Self(Issuer::new(ca_params(validity)?, KeyPair::from_pem(key)?)))
    }

    /// Whether this file has its certificate. Another CA with the same key, but not its name, signs by other means.
    pub fn is_in(&self, ca: &Path) -> Result<bool, TlsError> {
        let has = |haystack: &[u8], needle: &[u8]| haystack.windows(needle.len()).any(|window| window == needle);
        let key = self.0.key().der_bytes();
        Ok(files::certificates(ca)?.iter().any(|found| has(found, key) && has(found, NAME.as_bytes())))
    }

    /// A certificate with a new key for these names and addresses, the first of which it is shown by.
    pub fn sign(&self, names: &[String], validity: Validity) -> Result<CertifiedKeyPem, Error> {
        let common_name = names.first().map_or("memring", String::as_str);
        let (mut params, key) = (params(common_name, names.to_vec(), validity)?, KeyPair::generate()?);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(CertifiedKeyPem { cert: params.signed_by(&key, &self.0)?.pem(), key: key.serialize_pem() })
    }
}

fn ca_params(validity: Validity) -> Result<CertificateParams, Error> {
    let mut params = params(NAME, Vec::new(), validity)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn params(common_name: &str, names: Vec<String>, validity: Validity) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    // The longest that X.509 allows.
    params.distinguished_name.push(DnType::CommonName, common_name.chars().take(64).collect::<String>());
    params.not_before = (validity.now - CLOCK_SKEW).into();
    params.not_after = (validity.now + validity.duration).into();
    Ok(params)
}
