//! Names the extensions that webpki cannot check, because its errors do not. This module must not decide whether a
//! chain is valid.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Tag, Tagged};

use crate::policies::{POLICY_CONSTRAINTS, is_optional_policy};
use crate::x509::{
    ADDRESS, BASIC_CONSTRAINTS, Certificate, DIRECTORY_NAME, DNS_NAME, EMAIL, EXTENDED_KEY_USAGE, Extension, KEY_USAGE,
    NETSCAPE_CERT_TYPE, OTHER_NAME, SUBJECT_ALT_NAME, URI, children,
};

const NAME_CONSTRAINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.30");
const CRL_DISTRIBUTION_POINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.31");
const SIGNED_TIMESTAMPS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.11129.2.4.2");

/// The extensions that webpki allows to be critical.
const SUPPORTED: [ObjectIdentifier; 7] = [
    KEY_USAGE,
    SUBJECT_ALT_NAME,
    BASIC_CONSTRAINTS,
    NAME_CONSTRAINTS,
    CRL_DISTRIBUTION_POINTS,
    EXTENDED_KEY_USAGE,
    SIGNED_TIMESTAMPS,
];

/// An extension that cannot be checked. The text follows the name of its certificate.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error("has an unsupported critical extension ({0})")]
    Critical(String),
    /// A constraint on the names that have this tag.
    #[error("has unsupported nameConstraints ({})", name_type(*.0))]
    NameConstraint(Tag),
}

impl Unsupported {
    /// Finds the first critical extension that webpki refuses. It ignores those of a trusted CA.
    pub(crate) fn critical_extension(certificate: &Certificate<'_>) -> Option<Self> {
        let mut extensions = certificate.tbs.extensions.iter().flatten();
        let extension = extensions.find(|extension| extension.critical == Some(true) && !is_supported(extension))?;

        let name = match extension.id.decode_as::<ObjectIdentifier>() {
            Ok(id) if id == POLICY_CONSTRAINTS => "policyConstraints with requireExplicitPolicy".to_owned(),
            Ok(id) if id == NETSCAPE_CERT_TYPE => "nsCertType".to_owned(),
            Ok(id) => id.to_string(),
            Err(_) => "an unreadable identifier".to_owned(),
        };
        Some(Self::Critical(name))
    }

    /// Lists the types of names that a CA constrains, other than DNS names and addresses.
    pub(crate) fn name_constraints(ca: &Certificate<'_>) -> Vec<Self> {
        let constraints = ca.extension(NAME_CONSTRAINTS).and_then(|value| AnyRef::from_der(value).ok());

        // There are a permitted and an excluded list, and each entry begins with a name (RFC 5280, 4.2.1.10).
        let entries = constraints.into_iter().flat_map(children).flat_map(children);
        let mut tags: Vec<Tag> = entries.filter_map(|entry| Some(children(entry).next()?.tag())).collect();

        tags.retain(|tag| ![DNS_NAME, ADDRESS].contains(tag));
        tags.sort_by_key(|tag| tag.number().value());
        tags.dedup();
        tags.into_iter().map(Self::NameConstraint).collect()
    }

    /// Whether this extension of a CA makes webpki refuse a certificate below it.
    pub(crate) fn affects(&self, certificate: &Certificate<'_>) -> bool {
        match self {
            // Every subject is a directory name.
            Self::Critical(_) | Self::NameConstraint(DIRECTORY_NAME) => true,
            Self::NameConstraint(tag) => certificate.alt_names().iter().flatten().any(|name| name.tag() == *tag),
        }
    }

    /// Says which chains are refused. Other TLS libraries may accept them.
    pub(crate) fn consequence(&self) -> &'static str {
        match self {
            Self::Critical(_) | Self::NameConstraint(DIRECTORY_NAME) => "memring refuses chains that contain it",
            Self::NameConstraint(_) => "memring refuses certificates below it that have a name of this type",
        }
    }
}

fn is_supported(extension: &Extension<'_>) -> bool {
    is_optional_policy(extension) || SUPPORTED.iter().any(|id| extension.id == AnyRef::from(id))
}

/// The word for a type of names in OpenSSL's configuration.
fn name_type(tag: Tag) -> &'static str {
    match tag {
        OTHER_NAME => "otherName",
        EMAIL => "email",
        DIRECTORY_NAME => "dirName",
        URI => "URI",
        _ => "neither DNS nor IP",
    }
}
