//! TLS metrics, which exist only if the node uses TLS.

use std::borrow::Cow;

use super::families::{Families, MetricKind, MetricValue};
use crate::security::Security;

/// Adds the TLS metrics to `families`.
pub(super) fn collect(security: &Security, families: &mut Families) {
    if !security.is_enabled() {
        return;
    }
    let done = security.handshakes.value();
    let outcomes = [("ok", done), ("failed", security.failed_handshakes.value())];
    families.add(
        (
            "memring_tls_handshakes_total",
            MetricKind::Counter,
            "TLS handshakes with clients, nodes and at the admin port.",
        ),
        outcomes.map(|(outcome, count)| (vec![("outcome", Cow::Borrowed(outcome))], MetricValue::Integer(count))),
    );
    families.add_one(
        ("memring_peers_refused_total", MetricKind::Counter, "Links and packets of nodes that were refused."),
        MetricValue::Integer(security.refused_peers.value()),
    );
    if let Some(expiry) = security.certificate_expiry() {
        families.add_one(
            (
                "memring_tls_certificate_expiry_timestamp_seconds",
                MetricKind::Gauge,
                "When the node's certificate expires. With two certificates, the earlier time.",
            ),
            MetricValue::Integer(expiry),
        );
    }
}
