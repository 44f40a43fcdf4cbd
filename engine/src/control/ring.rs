//! Carries out what the ring's members have agreed on.

use memring_protocol::message::{ControlRequest, Request};

use super::machine::{CallKind, Control};
use crate::cluster::ring::RingEffect;
use crate::effect::Effect;
use crate::now::Now;

impl Control {
    pub(super) fn apply_ring(&mut self, now: Now, out: Vec<RingEffect>, effects: &mut Vec<Effect>) {
        for effect in out {
            match effect {
                RingEffect::Send { to, message } => {
                    let from = self.shared.settings().name.clone();
                    if let Some(peer) = self.address_of(&to) {
                        let request = Request::Control(ControlRequest::Ring { from, message });
                        self.call(now, peer, CallKind::Ring, request, effects);
                    }
                }
                RingEffect::Adopted(config) => self.adopt_when_synchronized(now, config),
                RingEffect::Error(reason) => tracing::error!("{reason}"),
                RingEffect::Warn(reason) => tracing::warn!("{reason}"),
            }
        }
    }
}
