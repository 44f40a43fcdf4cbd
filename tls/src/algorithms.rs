//! Names the key and signature algorithms that OpenSSL can produce and the `ring` crate does not support.
//!
//! This is only for error messages: rustls and webpki decide what is accepted.

use std::ops::RangeInclusive;

use rustls::pki_types::PrivateKeyDer;

use crate::certificate::CertificateFields;
use crate::der::{BIT_STRING, Element, Elements, OBJECT_ID, OCTET_STRING, SEQUENCE};
use crate::provider;

/// The advice in an error about an unsupported key.
pub(crate) const USABLE_KEYS: &str = "use a key of P-256, P-384, Ed25519, or RSA with 2048 to 4096 bits";

/// The advice in an error about an unsupported signature.
pub(crate) const USABLE_SIGNATURES: &str = "sign it with SHA-256 or SHA-384 (openssl x509 -sha256)";

/// Sizes of the RSA keys that ring signs with, and of those that it verifies with.
const RSA_SIGNING_BITS: RangeInclusive<usize> = 2048..=4096;
const RSA_VERIFYING_BITS: RangeInclusive<usize> = 2048..=8192;

/// The tag of the curve in a private key of SEC 1 (RFC 5915, 3).
const CURVE: u8 = 0xa0;

/// The algorithm of a certificate's key, if signatures cannot be verified with it.
pub(crate) fn unsupported_public_key(certificate: &CertificateFields<'_>) -> Option<String> {
    let mut fields = certificate.public_key.children();
    let algorithm = fields.next_of(SEQUENCE)?;
    // The first byte of a bit string counts its unused bits.
    let key = Elements(fields.next_of(BIT_STRING)?.content.get(1..)?).next_of(SEQUENCE);
    unsupported_key(algorithm, key.and_then(|key| key.children().next()), RSA_VERIFYING_BITS)
}

/// The algorithm of a private key, if that is why it cannot sign.
pub(crate) fn unsupported_private_key(key: &PrivateKeyDer<'_>) -> Option<String> {
    let mut fields = Elements(key.secret_der()).next_of(SEQUENCE)?.children();
    // All three formats begin with a version.
    fields.next()?;
    match key {
        PrivateKeyDer::Pkcs1(_) => unsupported_modulus(fields.next()?, RSA_SIGNING_BITS),
        PrivateKeyDer::Sec1(_) => unsupported_curve(fields.find(|field| field.tag == CURVE)?.children().next()?),
        _ => {
            let algorithm = fields.next_of(SEQUENCE)?;
            let key = fields.next_of(OCTET_STRING)?.children().next_of(SEQUENCE);
            unsupported_key(algorithm, key.and_then(|key| key.children().nth(1)), RSA_SIGNING_BITS)
        }
    }
}

/// The algorithm that a certificate is signed with, if it cannot be verified.
pub(crate) fn unsupported_signature(certificate: &CertificateFields<'_>) -> Option<String> {
    let algorithm = certificate.signature_algorithm;
    let supported = provider().signature_verification_algorithms.all;
    if supported.iter().any(|supported| supported.signature_alg_id().as_ref() == algorithm.content) {
        return None;
    }
    let id = dotted(algorithm.children().next_of(OBJECT_ID)?);
    let name = match id.as_str() {
        "1.2.840.10045.4.1" => "ECDSA with SHA-1",
        "1.2.840.10045.4.3.1" => "ECDSA with SHA-224",
        "1.2.840.10045.4.3.4" => "ECDSA with SHA-512",
        "1.2.840.113549.1.1.4" => "RSA with MD5",
        "1.2.840.113549.1.1.5" => "RSA with SHA-1",
        "1.2.840.113549.1.1.10" => "RSA-PSS with a salt that is not as long as the hash",
        "1.2.840.113549.1.1.14" => "RSA with SHA-224",
        _ => return Some(format!("algorithm {id}")),
    };
    Some(name.to_owned())
}

/// `modulus` is only used if the algorithm is RSA.
fn unsupported_key(
    algorithm: Element<'_>,
    modulus: Option<Element<'_>>,
    bits: RangeInclusive<usize>,
) -> Option<String> {
    let mut fields = algorithm.children();
    let id = dotted(fields.next_of(OBJECT_ID)?);
    let name = match id.as_str() {
        "1.2.840.113549.1.1.1" => return unsupported_modulus(modulus?, bits),
        "1.2.840.10045.2.1" => return unsupported_curve(fields.next()?),
        // Ed25519.
        "1.3.101.112" => return None,
        "1.3.101.113" => "Ed448",
        "1.2.840.113549.1.1.10" => "RSA-PSS",
        "1.2.840.10040.4.1" => "DSA",
        _ => return Some(format!("algorithm {id}")),
    };
    Some(name.to_owned())
}

fn unsupported_modulus(modulus: Element<'_>, supported: RangeInclusive<usize>) -> Option<String> {
    let bits = 8 * modulus.content.iter().skip_while(|byte| **byte == 0).count();
    (!supported.contains(&bits)).then(|| format!("RSA with {bits} bits"))
}

fn unsupported_curve(curve: Element<'_>) -> Option<String> {
    if curve.tag != OBJECT_ID {
        return Some("ECDSA with explicit curve parameters".to_owned());
    }
    let id = dotted(curve);
    let name = match id.as_str() {
        // P-256 and P-384.
        "1.2.840.10045.3.1.7" | "1.3.132.0.34" => return None,
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        "1.3.132.0.35" => "P-521",
        brainpool if brainpool.starts_with("1.3.36.3.3.2.8.") => "Brainpool",
        _ => return Some(format!("curve {id}")),
    };
    Some(name.to_owned())
}

/// The longest object identifier that is shown: it comes from the other side, and goes into the log.
const OBJECT_ID_BYTES_MAX: usize = 32;

/// Formats an object identifier like `1.2.840` (X.690, 8.19). Each number is in base 128, and its last byte is below
/// 0x80. The first number packs two: `40 * root + second`, where the root is at most 2.
fn dotted(id: Element<'_>) -> String {
    let bytes = &id.content[..id.content.len().min(OBJECT_ID_BYTES_MAX)];
    let number = |bytes: &[u8]| bytes.iter().fold(0_u64, |number, byte| number << 7 | u64::from(byte & 0x7f));
    let mut numbers = bytes.split_inclusive(|byte| *byte < 0x80).map(number);
    let first = numbers.next().unwrap_or(0);
    let root = (first / 40).min(2);
    numbers.fold(format!("{root}.{}", first - 40 * root), |text, number| format!("{text}.{number}"))
}
