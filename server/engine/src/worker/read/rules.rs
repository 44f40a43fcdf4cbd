//! Rules that several paths of a get must apply alike. `get.rs` shows the paths, and the rules that other files hold.

use memring_protocol::key::{Partition, Token};
use memring_protocol::text::WatchKinds;

use crate::state::{Shared, Topology};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::tally::ReadKind;

/// The most bytes of this node's values in the reply to one get. A longer get is split.
pub(super) const REPLY_BYTES_MAX: usize = 2 * 1024 * 1024;

pub(super) const KEY_IS_LEGAL: &str = "the grammar lets only keys of 1 to 250 bytes pass";

/// Whether a client watches requests or counts them by prefix. The shortcuts do not report to such a client.
#[inline(always)]
pub(crate) fn is_observed(shared: &Shared) -> bool {
    shared.telemetry.watched() != WatchKinds::NONE || shared.telemetry.details.is_on()
}

/// Whether no other replica has a copy of the partition. If so, a key that is missing here exists nowhere.
#[inline]
pub(crate) fn is_only_copy(topology: &Topology, partition: Partition) -> bool {
    topology.layout().is_some_and(|layout| layout.replicas(partition).len() == 1)
}

/// Counts one key of a get in its namespace, its size class and the sample. `value_len` is `None` for a miss.
///
/// Call it when the get is answered: a get that falls back would otherwise count twice.
#[inline(always)]
pub(crate) fn count_answered_key(ctx: &Context<'_>, token: Token, key: &[u8], value_len: Option<usize>) {
    ctx.tally.count_in_namespace(key, value_len.is_some());
    ctx.shared.sample_read(token, key, value_len);
    if let Some(value_len) = value_len {
        ctx.tally.count_hit(ReadKind::Get, key.len(), value_len);
    }
}
