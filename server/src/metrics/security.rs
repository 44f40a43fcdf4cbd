//! What is told of TLS: only where something has it.
//!
//! Must not know certificates or keys.

use std::borrow::Cow;

use super::families::{Families, Kind, Value};
use crate::security::Security;

/// Tells all of it.
pub(super) fn collect(security: &Security, families: &mut Families) {
    if !security.is_on() {
        return;
    }
    let done = security.handshakes.value();
    let outcomes = [("ok", done), ("failed", security.failed_handshakes.value())];
    families.add(
        ("memring_tls_handshakes_total", Kind::Counter, "TLS handshakes with clients, nodes and at the admin port."),
        outcomes.map(|(outcome, count)| (vec![("outcome", Cow::Borrowed(outcome))], Value::Whole(count))),
    );
    families.add_one(
        ("memring_peers_refused_total", Kind::Counter, "Links and packets of nodes that were refused."),
        Value::Whole(security.refused_peers.value()),
    );
    if let Some(ends) = security.certificate_ends() {
        families.add_one(
            (
                "memring_tls_certificate_expiry_timestamp_seconds",
                Kind::Gauge,
                "When the node's certificate expires. With two certificates, the earlier time.",
            ),
            Value::Whole(ends),
        );
    }
}
