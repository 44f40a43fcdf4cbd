//! Confirms that this replica holds the same versions as a node that is about to answer gets from its own copies.

use memring_messages::Reply;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::KeyRef;
use memring_protocol::message::{Invalidations, KeyVersion, LogPosition};
use memring_protocol::ring::Epoch;
use memring_store::PREFETCH_KEYS_MAX;
use smallvec::SmallVec;

use super::admit;
use crate::state::{Shared, Topology};

/// Answers a comparison. A key is confirmed if this node is its replica and holds exactly that version.
pub(crate) fn compare_versions<'k>(
    shared: &Shared,
    topology: &Topology,
    now: UnixMillis,
    epoch: Epoch,
    is_access: bool,
    since: Option<LogPosition>,
    mut versions: impl Iterator<Item = KeyVersion<'k>>,
) -> Reply {
    // Read the log first, so that an entry that is confirmed below can only be invalidated after the reported end.
    let log = since.and_then(|since| read_log(shared, topology, now, epoch, since));

    let mut differences = Vec::new();
    let mut index = 0;
    loop {
        let batch: SmallVec<[KeyVersion<'_>; PREFETCH_KEYS_MAX]> = versions.by_ref().take(PREFETCH_KEYS_MAX).collect();
        if batch.is_empty() {
            break;
        }

        let keys: SmallVec<[KeyRef<'_>; PREFETCH_KEYS_MAX]> = batch.iter().map(|(key, _)| *key).collect();
        shared.store.prefetch(&keys);

        for (key, version) in &batch {
            let is_same = admit(topology, epoch, key.partition()).is_ok()
                && shared.counts_in_quorum(topology, key.partition())
                && shared.store.version(now, *key, is_access) == *version;
            if !is_same {
                differences.push(index);
            }
            index += 1;
        }
    }

    match log {
        Some(log) => Reply::Invalidations(differences, Box::new(log)),
        None if differences.is_empty() => Reply::Compare(true),
        None => Reply::Differences(differences),
    }
}

/// Returns what was invalidated since a position, or `None` if earlier confirmations do not count at the moment.
fn read_log(
    shared: &Shared,
    topology: &Topology,
    now: UnixMillis,
    epoch: Epoch,
    since: LogPosition,
) -> Option<Invalidations> {
    if topology.was_paused() || epoch != topology.epoch() {
        return None;
    }

    // A confirmation also says that this process has a synced copy in this ring config. The id changes with any of that.
    let log_id = shared.process_nonce ^ epoch.0.rotate_left(32) ^ shared.roles.lost_copies();

    // A prefix flush ends only after its entries were removed, so read the stamp before the log.
    let flushed = shared.store.highest_flushed(now);
    let known_offset = (since.log_id == log_id).then_some(since.offset);
    let log = shared.store.replication().invalidations(known_offset);
    Some(Invalidations { end: LogPosition { log_id, offset: log.end }, digests: log.digests, flushed, now })
}
