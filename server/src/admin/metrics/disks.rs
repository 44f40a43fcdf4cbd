//! Metrics of the disk tier, which exist only with `--disk`.

use MetricKind::{Counter, Gauge};
use memring_engine::store::DiskStats;

use super::families::{Families, MetricKind};
use super::own::{integer, label};

/// Adds the disk metrics to `families`.
pub(super) fn collect(disks: Option<DiskStats>, families: &mut Families) {
    let Some(disks) = disks else { return };
    families.add_one(("memring_disk_limit_bytes", Gauge, "Size of the disk files."), integer(disks.capacity_bytes));
    families.add_one(("memring_disk_items", Gauge, "Items whose values are only on disk."), integer(disks.items));
    families.add_one(("memring_disks_failing", Gauge, "Disk files that take no writes."), integer(disks.failing));
    let mut add = |family, name, series: &[(&'static str, u64)]| {
        families.add(family, series.iter().map(|(value, count)| (label(name, *value), integer(*count))));
    };
    add(
        ("memring_disk_bytes", Gauge, "Bytes of segments in use, of live values in them, and on the way there."),
        "part",
        &[("used", disks.used_bytes), ("live", disks.live_bytes), ("waiting", disks.waiting_bytes)],
    );
    add(
        ("memring_disk_values_total", Counter, "Values offered to, read from, moved on and evicted from disk."),
        "event",
        &[
            ("admitted", disks.admitted),
            ("declined", disks.declined),
            ("read", disks.reads),
            ("moved", disks.moved),
            ("evicted", disks.evicted),
        ],
    );
    add(
        (
            "memring_disk_transferred_bytes_total",
            Counter,
            "Bytes that were admitted, written, read, and kept of the last run.",
        ),
        "kind",
        &[
            ("admitted", disks.admitted_bytes),
            ("written", disks.written_bytes),
            ("read", disks.read_bytes),
            ("restored", disks.restored_bytes),
        ],
    );
    add(
        ("memring_disk_failures_total", Counter, "Failed or timed-out disk operations. Each costs hits."),
        "reason",
        &[
            ("slow_read", disks.late_reads),
            ("slow_write", disks.refused),
            ("read", disks.failed_reads),
            ("write", disks.failed_writes),
            ("damaged", disks.damaged),
        ],
    );
}
