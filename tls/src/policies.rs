//! Certificate policies, which do not affect whether memring accepts a chain.
//!
//! memring asks for no policy, so a chain is valid without one unless a CA sets requireExplicitPolicy (RFC 5280,
//! 6.1.5). OpenSSL ignores policies by default. webpki does so too, but refuses their extensions if they are critical.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Sequence};

use crate::x509::{Certificate, Extension};

pub(crate) const POLICY_CONSTRAINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.36");
const CERTIFICATE_POLICIES: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.32");
const POLICY_MAPPINGS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.33");
const INHIBIT_ANY_POLICY: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.54");

#[derive(Sequence)]
struct PolicyConstraints {
    #[asn1(context_specific = "0", tag_mode = "IMPLICIT", optional = "true")]
    require_explicit_policy: Option<u64>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    inhibit_policy_mapping: Option<u64>,
}

/// Clears the critical flag of the extensions that [`is_optional_policy`] accepts. Returns whether any had it.
pub(crate) fn clear_critical_flags(certificate: &mut Certificate<'_>) -> bool {
    let mut has_changed = false;

    for extension in certificate.tbs.extensions.iter_mut().flatten() {
        if extension.critical == Some(true) && is_optional_policy(extension) {
            extension.critical = None;
            has_changed = true;
        }
    }
    has_changed
}

/// Whether the extension is about policies, and does not require one.
pub(crate) fn is_optional_policy(extension: &Extension<'_>) -> bool {
    if extension.id == AnyRef::from(&POLICY_CONSTRAINTS) {
        let constraints = PolicyConstraints::from_der(extension.value.as_bytes());
        return constraints.is_ok_and(|constraints| constraints.require_explicit_policy.is_none());
    }

    [CERTIFICATE_POLICIES, POLICY_MAPPINGS, INHIBIT_ANY_POLICY].iter().any(|id| extension.id == AnyRef::from(id))
}
