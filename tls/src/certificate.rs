//! Parses the fields of an X.509 certificate (RFC 5280, 4.1), including its names and expiry. Nothing is validated.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;

use rustls::pki_types::CertificateDer;

use crate::der::{BIT_STRING, Element, Elements, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE};
use crate::{TlsError, files};

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// Tags of the optional fields.
pub(crate) const VERSION: u8 = 0xa0;
pub(crate) const EXTENSIONS: u8 = 0xa3;

/// Tags of alternative names.
pub(crate) const DNS_NAME: u8 = 0x82;
pub(crate) const ADDRESS: u8 = 0x87;

/// Object identifiers: 2.5.29.17, 2.5.29.19 and 2.5.4.3.
pub(crate) const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
pub(crate) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

const DAY_S: i64 = 24 * 60 * 60;

/// The names and the expiry of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateInfo {
    /// The DNS names and IP addresses that the certificate is for.
    pub names: Vec<String>,
    /// When the certificate expires, in Unix seconds.
    pub expires: i64,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM file.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let certificates = files::certificates(path)?;
        Self::parse(&certificates[0]).ok_or_else(|| TlsError::file(path, "not an X.509 certificate"))
    }

    /// Parses a certificate, or returns `None` if it is malformed.
    pub fn parse(certificate: &CertificateDer<'_>) -> Option<Self> {
        let fields = CertificateFields::parse(certificate)?;
        let not_after = fields.validity.children().nth(1)?;
        let names = fields.alt_names().into_iter().flatten().filter_map(format_name).collect();
        Some(Self { names, expires: seconds(not_after.tag, not_after.content)? })
    }
}

fn format_name(name: Element<'_>) -> Option<String> {
    match name.tag {
        DNS_NAME => Some(String::from_utf8_lossy(name.content).into_owned()),
        ADDRESS => match *name.content {
            [a, b, c, d] => Some(Ipv4Addr::new(a, b, c, d).to_string()),
            _ => Some(Ipv6Addr::from(<[u8; 16]>::try_from(name.content).ok()?).to_string()),
        },
        _ => None,
    }
}

#[derive(Clone, Debug)]
pub(crate) struct CertificateFields<'a> {
    /// The part that the issuer has signed: `tbsCertificate`.
    pub(crate) signed: Element<'a>,
    pub(crate) signature_algorithm: Element<'a>,
    pub(crate) signature: Element<'a>,
    /// Absent in version 1.
    pub(crate) version: Option<Element<'a>>,
    /// The fields that every version has, from the serial number to the public key.
    pub(crate) required: &'a [u8],
    pub(crate) issuer: Element<'a>,
    validity: Element<'a>,
    pub(crate) subject: Element<'a>,
    pub(crate) public_key: Element<'a>,
    /// What follows the public key.
    pub(crate) optional: Elements<'a>,
}

impl<'a> CertificateFields<'a> {
    /// Splits a certificate. Returns `None` if the bytes are not exactly one certificate.
    pub(crate) fn parse(certificate: &'a [u8]) -> Option<Self> {
        let mut input = Elements(certificate);
        let mut outer = input.next_of(SEQUENCE)?.children();
        let (signed, signature_algorithm) = (outer.next_of(SEQUENCE)?, outer.next_of(SEQUENCE)?);
        let signature = outer.next_of(BIT_STRING)?;
        let mut inner = signed.children();
        let version = inner.next_of(VERSION);
        let from_serial = inner.0;
        inner.next_of(INTEGER)?; // The serial number.
        inner.next_of(SEQUENCE)?; // The signature algorithm again.
        let (issuer, validity) = (inner.next_of(SEQUENCE)?, inner.next_of(SEQUENCE)?);
        let (subject, public_key) = (inner.next_of(SEQUENCE)?, inner.next_of(SEQUENCE)?);
        (input.is_empty() && outer.is_empty()).then(|| Self {
            signed,
            signature_algorithm,
            signature,
            version,
            required: &from_serial[..from_serial.len() - inner.0.len()],
            issuer,
            validity,
            subject,
            public_key,
            optional: inner,
        })
    }

    /// Whether it names itself as its issuer.
    pub(crate) fn is_self_issued(&self) -> bool {
        self.issuer.content == self.subject.content
    }

    pub(crate) fn extensions(&self) -> Elements<'a> {
        let tagged = self.optional.clone().find(|field| field.tag == EXTENSIONS);
        tagged.and_then(|tagged| tagged.children().next_of(SEQUENCE)).map_or(Elements(&[]), Element::children)
    }

    /// The entries of the extension subjectAltName, if it has that.
    pub(crate) fn alt_names(&self) -> Option<Elements<'a>> {
        let extension = self.extensions().find(|extension| has_id(*extension, SUBJECT_ALT_NAME))?;
        let value = extension.children().find(|field| field.tag == OCTET_STRING)?;
        Some(value.children().next_of(SEQUENCE)?.children())
    }

    /// The last common name of the subject, which is the most specific one.
    pub(crate) fn common_name(&self) -> Option<&'a str> {
        let attributes = self.subject.children().flat_map(Element::children);
        let attribute = attributes.filter(|attribute| has_id(*attribute, COMMON_NAME)).last()?;
        std::str::from_utf8(attribute.children().nth(1)?.content).ok()
    }
}

/// Whether an extension or attribute begins with this object identifier.
pub(crate) fn has_id(element: Element<'_>, id: &[u8]) -> bool {
    element.children().next_of(OBJECT_ID).is_some_and(|found| found.content == id)
}

/// Converts `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ` (RFC 5280, 4.1.2.5) to Unix seconds.
fn seconds(kind: u8, text: &[u8]) -> Option<i64> {
    let digits = text.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let number = |digits: &[u8]| digits.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0'));
    let (year, rest) = match (kind, digits.len()) {
        // Two digits mean a year from 1950 to 2049.
        (UTC_TIME, 12) => (1950 + (number(&digits[..2]) + 50) % 100, &digits[2..]),
        (GENERALIZED_TIME, 14) => (number(&digits[..4]), &digits[4..]),
        _ => return None,
    };
    let parts: Vec<i64> = rest.chunks(2).map(number).collect();
    let [month @ 1..=12, day @ 1..=31, hour, minute, second] = parts[..] else { return None };
    Some(days(year, month, day) * DAY_S + hour * 60 * 60 + minute * 60 + second)
}

/// Returns the days from 1970 to a date. Years are counted from March, so that the leap day is the last of its year.
/// `(153 * month + 2) / 5` is the number of days in the months before, and 1970 begins on day 719,468.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year / 4 - year / 100 + year / 400;
    365 * year + leap_days + (153 * month + 2) / 5 + day - 1 - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_certificates_write_it() {
        for (kind, text, expected) in [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (UTC_TIME, "500101000000Z", Some(-631_152_000)),
            (GENERALIZED_TIME, "20500101000000Z", Some(2_524_608_000)),
            (GENERALIZED_TIME, "20000229120000Z", Some(951_825_600)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (UTC_TIME, "700101000000", None),
            (UTC_TIME, "701301000000Z", None),
            (UTC_TIME, "7001010000Z", None),
            (GENERALIZED_TIME, "2000022912000xZ", None),
            (SEQUENCE, "700101000000Z", None),
        ] {
            assert_eq!(seconds(kind, text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn what_is_no_certificate_is_none() {
        for bytes in [&[][..], &[0x30], &[0x30, 0x80], &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff], &[0x30, 0x02, 0x30, 0x00]]
        {
            assert_eq!(CertificateInfo::parse(&CertificateDer::from(bytes)), None, "{bytes:?}");
        }
    }
}
