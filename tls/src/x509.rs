//! The ASN.1 structures of a certificate (RFC 5280, 4.1), from which the `der` crate derives decoders and encoders.
//!
//! Fields that are only compared or copied stay undecoded, and webpki validates them. The types of `x509-cert` would
//! not do: they cannot be changed, as `leaf` must, and they refuse a CA whose validity begins before 1970.

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, ObjectIdentifier, OctetStringRef, UtcTime};
use der::{Decode, Reader, Sequence, SliceReader, Tag, TagNumber};

/// The value of [`TbsCertificate::version`] in version 3.
pub(crate) const VERSION_3: u8 = 2;

/// X.509's limit for a common name. A name from the other side goes into the log.
const NAME_CHARS_MAX: usize = 64;

/// Tags of alternative names.
pub(crate) const OTHER_NAME: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
pub(crate) const EMAIL: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(1) };
pub(crate) const DNS_NAME: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(2) };
pub(crate) const DIRECTORY_NAME: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(4) };
pub(crate) const URI: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(6) };
pub(crate) const ADDRESS: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(7) };

pub(crate) const KEY_USAGE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.15");
pub(crate) const SUBJECT_ALT_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.17");
pub(crate) const BASIC_CONSTRAINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.19");
pub(crate) const EXTENDED_KEY_USAGE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37");
pub(crate) const NETSCAPE_CERT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

#[derive(Clone, Debug, Sequence)]
pub(crate) struct Certificate<'a> {
    pub(crate) tbs: TbsCertificate<'a>,
    pub(crate) signature_algorithm: AnyRef<'a>,
    pub(crate) signature: AnyRef<'a>,
}

/// The part of a certificate that is "to be signed".
#[derive(Clone, Debug, Sequence)]
pub(crate) struct TbsCertificate<'a> {
    /// Absent in version 1.
    #[asn1(context_specific = "0", optional = "true")]
    pub(crate) version: Option<u8>,
    serial_number: AnyRef<'a>,
    signature_algorithm: AnyRef<'a>,
    pub(crate) issuer: AnyRef<'a>,
    pub(crate) validity: ValidityPeriod<'a>,
    pub(crate) subject: AnyRef<'a>,
    pub(crate) public_key: PublicKeyInfo<'a>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    pub(crate) issuer_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    pub(crate) subject_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "3", optional = "true")]
    pub(crate) extensions: Option<Vec<Extension<'a>>>,
}

#[derive(Clone, Debug, Sequence)]
pub(crate) struct ValidityPeriod<'a> {
    pub(crate) not_before: AnyRef<'a>,
    pub(crate) not_after: AnyRef<'a>,
}

#[derive(Clone, Debug, Sequence)]
pub(crate) struct PublicKeyInfo<'a> {
    pub(crate) algorithm: AnyRef<'a>,
    pub(crate) key: BitStringRef<'a>,
}

#[derive(Clone, Debug, Sequence)]
pub(crate) struct Extension<'a> {
    /// Private identifiers can be longer than an [`ObjectIdentifier`] holds.
    pub(crate) id: AnyRef<'a>,
    pub(crate) critical: Option<bool>,
    pub(crate) value: &'a OctetStringRef,
}

#[derive(Debug, Sequence)]
pub(crate) struct BasicConstraints {
    pub(crate) is_ca: Option<bool>,
    pub(crate) path_length: Option<u64>,
}

/// One part of a distinguished name.
#[derive(Sequence)]
struct Attribute<'a> {
    id: ObjectIdentifier,
    value: AnyRef<'a>,
}

impl<'a> Certificate<'a> {
    /// Returns `None` if the bytes are not exactly one certificate.
    pub(crate) fn parse(certificate: &'a [u8]) -> Option<Self> {
        Self::from_der(certificate).ok()
    }

    /// Whether it names itself as its issuer.
    pub(crate) fn is_self_issued(&self) -> bool {
        self.tbs.issuer == self.tbs.subject
    }

    /// Returns the encoded value of an extension.
    pub(crate) fn extension(&self, id: ObjectIdentifier) -> Option<&'a [u8]> {
        let found = self.tbs.extensions.iter().flatten().find(|extension| extension.id == AnyRef::from(&id))?;
        Some(found.value.as_bytes())
    }

    /// The entries of the extension subjectAltName, if it has that.
    pub(crate) fn alt_names(&self) -> Option<Vec<AnyRef<'a>>> {
        Vec::from_der(self.extension(SUBJECT_ALT_NAME)?).ok()
    }

    /// Its common name, quoted and escaped for a message.
    pub(crate) fn display_name(&self) -> String {
        match self.common_name() {
            Some(name) => format!("{:?}", name.chars().take(NAME_CHARS_MAX).collect::<String>()),
            None => "no common name".to_owned(),
        }
    }

    /// The last common name of the subject, which is the most specific one.
    pub(crate) fn common_name(&self) -> Option<&'a str> {
        let parts = children(self.tbs.subject).flat_map(children);
        let attributes = parts.filter_map(|part| part.decode_as::<Attribute<'a>>().ok());
        let name = attributes.filter(|attribute| attribute.id == COMMON_NAME).last()?;
        std::str::from_utf8(name.value.value()).ok()
    }
}

/// Returns the bytes that the issuer has signed, as they were received.
pub(crate) fn signed_bytes(certificate: &[u8]) -> der::Result<&[u8]> {
    SliceReader::new(AnyRef::from_der(certificate)?.value())?.tlv_bytes()
}

/// Iterates over the elements of a sequence or set, up to the first malformed one.
pub(crate) fn children(parent: AnyRef<'_>) -> impl Iterator<Item = AnyRef<'_>> {
    let mut reader = SliceReader::new(parent.value()).ok();
    std::iter::from_fn(move || reader.as_mut()?.decode().ok())
}

/// Converts a time to Unix seconds. Returns `None` if it is malformed or before 1970.
pub(crate) fn unix_seconds(time: AnyRef<'_>) -> Option<u64> {
    let since_epoch = match time.decode_as::<UtcTime>() {
        Ok(time) => time.to_unix_duration(),
        Err(_) => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_epoch.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_certificates_write_it() {
        for (tag, text, expected) in [
            (Tag::UtcTime, "700101000000Z", Some(0)),
            (Tag::UtcTime, "491231235959Z", Some(2_524_607_999)),
            (Tag::GeneralizedTime, "20500101000000Z", Some(2_524_608_000)),
            (Tag::GeneralizedTime, "99991231235959Z", Some(253_402_300_799)),
            (Tag::UtcTime, "500101000000Z", None),
            (Tag::UtcTime, "701301000000Z", None),
            (Tag::Sequence, "700101000000Z", None),
        ] {
            assert_eq!(unix_seconds(AnyRef::new(tag, text.as_bytes()).expect("short")), expected, "{text}");
        }
    }
}
