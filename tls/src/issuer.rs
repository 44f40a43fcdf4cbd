//! Decides whether a certificate may issue others, by the rules of OpenSSL and thus of memcached.
//!
//! webpki reads only the name, the key and the name constraints of a trusted certificate, and ignores the key usage of
//! intermediate ones.

use der::Decode;
use der::asn1::{AnyRef, BitStringRef};

use crate::leaf::CertificateUsage;
use crate::x509::{
    BASIC_CONSTRAINTS, BasicConstraints, Certificate, EXTENDED_KEY_USAGE, KEY_USAGE, NETSCAPE_CERT_TYPE, unix_seconds,
};

/// The position of keyCertSign in the key usage (RFC 5280, 4.2.1.3).
const KEY_CERT_SIGN_BIT: usize = 5;

/// The position of sslCA in nsCertType, which preceded the basic constraints.
const SSL_CA_BIT: usize = 5;

const DAY_S: u64 = 24 * 60 * 60;

/// How long before its expiry a CA is reported. Replacing it involves every client.
const NOTICE_S: u64 = 90 * DAY_S;

/// A short-lived CA is renewed by a program, and is reported only in this last part of its validity.
const NOTICE_PERCENT_MAX: u64 = 20;

/// Why a certificate may not issue others. The text follows its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum IssuerFault {
    #[error("is not marked with basicConstraints=CA:TRUE")]
    NotCa,
    #[error("lacks keyCertSign in its keyUsage")]
    KeyUsage,
    #[error("lacks {} in its extendedKeyUsage", .0.name())]
    Purpose(CertificateUsage),
    #[error("has expired")]
    Expired,
    #[error("is not valid yet")]
    NotValidYet,
    #[error("allows fewer intermediate CAs (pathlen)")]
    PathLength,
}

/// A certificate in the role of an issuer.
pub(crate) struct Issuer<'a>(Certificate<'a>);

impl<'a> Issuer<'a> {
    pub(crate) fn parse(certificate: &'a [u8]) -> Option<Self> {
        Certificate::parse(certificate).map(Self)
    }

    /// Checks that it may issue certificates for `usage`, through `cas_below` intermediate CAs.
    pub(crate) fn check(&self, usage: CertificateUsage, cas_below: u64, now_s: u64) -> Result<(), IssuerFault> {
        if now_s > self.expires_s() {
            return Err(IssuerFault::Expired);
        }
        if now_s < self.begins_s() {
            return Err(IssuerFault::NotValidYet);
        }

        self.check_constraints(cas_below)?;

        if self.0.extension(KEY_USAGE).is_some_and(|usages| !signs_certificates(usages)) {
            return Err(IssuerFault::KeyUsage);
        }
        if self.0.extension(EXTENDED_KEY_USAGE).is_some_and(|purposes| !has_purpose(purposes, usage)) {
            return Err(IssuerFault::Purpose(usage));
        }
        Ok(())
    }

    /// Returns the days until it expires, rounded up, once it is time to replace it.
    pub(crate) fn days_left(&self, now_s: u64) -> Option<u64> {
        let left_s = self.expires_s().checked_sub(now_s)?;
        let validity_s = self.expires_s().saturating_sub(self.begins_s());
        let notice_s = NOTICE_S.min(validity_s * NOTICE_PERCENT_MAX / 100);

        (left_s <= notice_s).then(|| left_s.div_ceil(DAY_S))
    }

    pub(crate) fn name(&self) -> String {
        self.0.display_name()
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.0.is_self_issued()
    }

    pub(crate) fn expires_s(&self) -> u64 {
        unix_seconds(self.0.tbs.validity.not_after).unwrap_or(0)
    }

    fn begins_s(&self) -> u64 {
        unix_seconds(self.0.tbs.validity.not_before).unwrap_or(0)
    }

    fn check_constraints(&self, cas_below: u64) -> Result<(), IssuerFault> {
        let Some(constraints) = self.0.extension(BASIC_CONSTRAINTS) else {
            // Version 1 has no extensions, and some old roots have only a key usage or nsCertType.
            let is_v1_root = self.0.tbs.version.is_none() && self.is_self_issued();
            let is_netscape_ca = self.0.extension(NETSCAPE_CERT_TYPE).is_some_and(|types| has_bit(types, SSL_CA_BIT));
            let is_ca = is_v1_root || is_netscape_ca || self.0.extension(KEY_USAGE).is_some_and(signs_certificates);
            return if is_ca { Ok(()) } else { Err(IssuerFault::NotCa) };
        };

        let Ok(BasicConstraints { is_ca: Some(true), path_length }) = BasicConstraints::from_der(constraints) else {
            return Err(IssuerFault::NotCa);
        };
        if path_length.is_some_and(|limit| cas_below > limit) {
            return Err(IssuerFault::PathLength);
        }
        Ok(())
    }
}

fn signs_certificates(key_usage: &[u8]) -> bool {
    has_bit(key_usage, KEY_CERT_SIGN_BIT)
}

fn has_bit(bit_string: &[u8], position: usize) -> bool {
    BitStringRef::from_der(bit_string).is_ok_and(|string| string.bits().nth(position) == Some(true))
}

fn has_purpose(extended_key_usage: &[u8], usage: CertificateUsage) -> bool {
    let wanted = usage.id();
    Vec::<AnyRef<'_>>::from_der(extended_key_usage).is_ok_and(|purposes| purposes.contains(&AnyRef::from(&wanted)))
}
