//! The statistics that [`OWN_STATS`] defines: the end of plain `stats`, and all of `stats memring`.

use memring_protocol::entry::UnixMillis;

use super::{ReportLines, disks, put};
use crate::state::{OWN_STATS, Shared, StatInputs, StatSource};

/// The lines of `stats memring`.
pub(super) fn lines(shared: &Shared, now: UnixMillis) -> ReportLines {
    let mut lines = ReportLines::new();
    let inputs = StatInputs::new(shared, now);

    if shared.settings().has_only_memcached_stats {
        disks::own_lines(shared, &mut lines);
        put_group(shared, &inputs, "", &mut lines);
    }
    put_group(shared, &inputs, "memring", &mut lines);
    lines
}

pub(super) fn put_group(shared: &Shared, inputs: &StatInputs<'_>, group: &str, lines: &mut ReportLines) {
    let process = shared.telemetry.process();
    let before = shared.telemetry.process_at_reset();

    for own in OWN_STATS.iter().filter(|own| own.group == group) {
        let Some(name) = own.stat else { continue };
        match own.source {
            StatSource::Summed(read) | StatSource::PerNode(read) => put(lines, name, read(inputs)),
            StatSource::Millis(read) => put(lines, name, read(inputs)),
            StatSource::SinceReset(read) => put(lines, name, read(&process).saturating_sub(read(&before))),
        }
    }
}
