//! Post-processes replies: counts their bytes for rate limits, and strips the port's key prefix.

use memring_engine::now::Mono;
use memring_protocol::text::Response;

use super::meter::{Meter, Payers};
use crate::net::listener::KeyPrefix;

/// The post-processing of one connection's replies. Most connections need none.
#[derive(Debug)]
pub(super) struct ReplyFilter {
    /// Present if the client has a byte rate limit.
    meter: Option<Meter>,
    port_prefix: Option<KeyPrefix>,
}

impl ReplyFilter {
    /// Returns `None` if there is nothing to count or strip.
    pub(super) fn new(meter: Option<Meter>, port_prefix: Option<KeyPrefix>) -> Option<Box<Self>> {
        let is_needed = meter.is_some() || port_prefix.is_some();
        is_needed.then(|| Box::new(Self { meter, port_prefix }))
    }

    /// Calls [`Meter::charge`] if bytes are limited.
    pub(super) fn charge(&mut self, now: Mono, from: u64, payers: Payers) {
        if let Some(meter) = &mut self.meter {
            meter.charge(now, from, payers);
        }
    }

    /// Calls [`Meter::count`] if bytes are limited.
    pub(super) fn count(&mut self, bytes: usize) {
        if let Some(meter) = &mut self.meter {
            meter.count(bytes);
        }
    }

    /// Whether a prefix is stripped from the keys in replies.
    pub(super) fn strips_prefix(&self) -> bool {
        self.port_prefix.is_some()
    }

    /// Returns the reply without the port's key prefix, or `None` if that changes nothing.
    pub(super) fn strip_prefix(&self, response: &Response) -> Option<Response> {
        response.without_prefix(self.port_prefix.as_ref()?)
    }
}
