//! A private certificate authority for users who have none. It signs certificates for both nodes and clients.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData,
};

use crate::{TlsError, files};

/// How long before `now` certificates become valid, to allow for clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(60 * 60);

/// A certificate and its private key, both as PEM.
#[derive(Clone)]
pub struct CertifiedKeyPem {
    /// The certificate.
    pub cert: String,
    /// The private key, which must be kept secret.
    pub key: String,
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The current time.
    pub now: SystemTime,
    /// How long after `now` the certificate expires.
    pub duration: Duration,
}

/// The name of every such CA. It is fixed, so that the private key alone is enough to sign.
const NAME: &str = "memring CA";

/// A certificate authority that signs node and client certificates.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Generates a new CA, and returns it with its self-signed certificate.
    pub fn new(validity: Validity) -> Result<(Self, CertifiedKeyPem), Error> {
        let (params, key) = (ca_params(validity)?, generate_key()?);
        let signed = CertifiedKeyPem { cert: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok((Self(Issuer::new(params, key)), signed))
    }

    /// Recreates an existing CA from its private key.
    pub fn from_key(key: &str, validity: Validity) -> Result<Self, Error> {
        Ok(Self(Issuer::new(ca_params(validity)?, KeyPair::from_pem(key)?)))
    }

    /// Whether the file `ca` contains this CA's certificate. One with the same key but another name does not count.
    pub fn is_in(&self, ca: &Path) -> Result<bool, TlsError> {
        let has = |haystack: &[u8], needle: &[u8]| haystack.windows(needle.len()).any(|window| window == needle);
        let key = self.0.key().der_bytes();
        Ok(files::certificates(ca)?.iter().any(|found| has(found, key) && has(found, NAME.as_bytes())))
    }

    /// Issues a certificate with a new key for these names and addresses. The first is its common name.
    pub fn sign(&self, names: &[String], validity: Validity) -> Result<CertifiedKeyPem, Error> {
        let common_name = names.first().map_or("memring", String::as_str);
        let (mut params, key) = (params(common_name, names.to_vec(), validity)?, generate_key()?);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(CertifiedKeyPem { cert: params.signed_by(&key, &self.0)?.pem(), key: key.serialize_pem() })
    }
}

/// Generates a P-256 key. rcgen's default is P-384, which makes handshakes slower, and which not all clients accept.
fn generate_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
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
    // X.509 limits a common name to 64 characters.
    params.distinguished_name.push(DnType::CommonName, common_name.chars().take(64).collect::<String>());
    params.not_before = (validity.now - CLOCK_SKEW).into();
    params.not_after = (validity.now + validity.duration).into();
    Ok(params)
}
