//! The disk lines of `stats`, under the names of memcached's extstore, whose pages are memring's segments. As in
//! memcached, they only appear with disks.

use memring_store::disk::DiskStats;

use super::{ReportLines, put};
use crate::state::Shared;

/// Appends the lines that follow the other statistics of gets.
pub(super) fn get_lines(shared: &Shared, lines: &mut ReportLines) {
    let Some(DiskStats { reads, moved, late_reads, failed_reads, damaged, .. }) =
        shared.store.disk_values().disk_stats()
    else {
        return;
    };

    put(lines, "get_extstore", reads.saturating_sub(moved));
    put(lines, "get_aborted_extstore", late_reads);
    put(lines, "get_oom_extstore", 0);
    put(lines, "recache_from_extstore", reads.saturating_sub(moved + failed_reads + damaged));
    put(lines, "miss_from_extstore", failed_reads + damaged);
    put(lines, "badcrc_from_extstore", damaged);
}

pub(super) fn lines(shared: &Shared, lines: &mut ReportLines) {
    let Some(disks) = shared.store.disk_values().disk_stats() else { return };

    for (name, count) in [
        ("extstore_compact_lost", 0),
        ("extstore_compact_rescues", disks.moved),
        ("extstore_compact_resc_cold", 0),
        ("extstore_compact_resc_old", 0),
        ("extstore_compact_skipped", 0),
        ("extstore_page_allocs", disks.opened_segments),
        ("extstore_page_evictions", disks.evicted_segments),
        ("extstore_page_reclaims", disks.cleaned_segments),
        ("extstore_pages_free", disks.segments - disks.used_segments),
        ("extstore_pages_used", disks.used_segments),
        ("extstore_objects_evicted", disks.evicted),
        ("extstore_objects_read", disks.reads),
        ("extstore_objects_written", disks.admitted + disks.moved),
        ("extstore_objects_used", disks.items),
        ("extstore_bytes_evicted", disks.evicted_bytes),
        ("extstore_bytes_written", disks.written_bytes),
        ("extstore_bytes_read", disks.read_bytes),
        ("extstore_bytes_used", disks.live_bytes),
        ("extstore_bytes_fragmented", disks.used_bytes - disks.live_bytes),
        ("extstore_limit_maxbytes", disks.capacity_bytes),
        ("extstore_io_queue", disks.waiting),
    ] {
        put(lines, name, count);
    }
}

/// Appends the lines that memcached does not have.
pub(super) fn own_lines(shared: &Shared, lines: &mut ReportLines) {
    let Some(disks) = shared.store.disk_values().disk_stats() else { return };

    for (name, count) in [
        ("disk_admitted_bytes", disks.admitted_bytes),
        ("disk_restored_bytes", disks.restored_bytes),
        ("disk_failed_writes", disks.failed_writes),
        ("disk_refused_writes", disks.refused),
        ("disks_failing", disks.failing),
        ("disks_full", disks.full),
    ] {
        put(lines, name, count);
    }
}
