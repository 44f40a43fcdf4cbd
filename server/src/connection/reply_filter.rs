//! What is done with the replies of few clients: their bytes are counted, or their keys are told without what the port puts
//! before them.
//!
//! Must not know how replies are written.

use memring_engine::now::Mono;
use memring_protocol::text::Response;

use super::meter::{Meter, Payers};
use crate::client_socket::KeyPrefix;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct ReplyFilter {
    /// Where bytes are limited.
    meter: Option<Meter>,
    port_prefix: Option<KeyPrefix>,
}

impl ReplyFilter {
    /// `None` if there is nothing to do.
    pub(super) fn new(meter: Option<Meter>, port_prefix: Option<KeyPrefix>) -> Option<Box<Self>> {
        let is_needed = meter.is_some() || port_prefix.is_some();
        is_needed.then(|| Box::new(Self { meter, port_prefix }))
    }

    /// As [`Meter::charge`].
    pub(super) fn charge(&mut self, now: Mono, from: u64, payers: Payers) {
        if let Some(meter) = &mut self.meter {
            meter.charge(now, from, payers);
        }
    }

    /// As [`Meter::count`].
    pub(super) fn count(&mut self, bytes: usize) {
        if let Some(meter) = &mut self.meter {
            meter.count(bytes);
        }
    }

    /// Whether keys are told without something.
    pub(super) fn strips_prefix(&self) -> bool {
        self.port_prefix.is_some()
    }

    /// The reply as the client is to see it, if that is another.
    pub(super) fn strip_prefix(&self, response: &Response) -> Option<Response> {
        response.without_prefix(self.port_prefix.as_ref()?)
    }
}
