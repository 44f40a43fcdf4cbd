//! Names a wrong clock as a cause, also if the clock of the caller is just as wrong.

use memring_cluster::clocks::SKEW_REASON;
use memring_protocol::version::STAMP_EPOCH_UNIX_MS;

use super::DoctorNote;
use super::remedy::Remedy;
use super::report::NodeReport;

/// What the node's own wall clock shows in Unix seconds, if it reports a time.
pub(super) fn wall_clock_s(report: &NodeReport) -> Option<u64> {
    // `time` is the median of the members' wall clocks, and the offset is how far this node's lags behind that.
    let time = Some(report.stat("time")).filter(|time| *time > 0)?;
    let offset_ms = report.stats.get("clock_offset_ms").and_then(|value| value.parse::<i64>().ok()).unwrap_or(0);
    Some(time.saturating_add_signed(-(offset_ms / 1000)))
}

/// The remedy for a node that has no ring for this reason.
pub(super) fn remedy_without_ring(reason: &str) -> Remedy {
    if reason.contains(SKEW_REASON) { Remedy::SetClocks } else { Remedy::CorrectJoin }
}

/// Reports a date that cannot be right. The cluster works with it, so it is no finding.
pub(super) fn early_date_note(report: &NodeReport) -> Option<DoctorNote> {
    wall_clock_s(report).filter(|wall_s| *wall_s < STAMP_EPOCH_UNIX_MS / 1000)?;

    let remedy = "Correct it, for example with NTP. Until then, expiry times that clients give as dates may be wrong.";
    Some(DoctorNote {
        note: format!("the clock of {} is wrong: it shows a date before 2025", report.status.node),
        remedy: Some(remedy.to_owned()),
    })
}
