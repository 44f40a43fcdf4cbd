//! The rules of `memring doctor` and `/api/findings`: what is wrong with a cluster, and what to do about it.
//!
//! The rules are pure functions of the nodes' reports. Must not know how those were fetched.

mod remedy;
mod report;
mod rules;
mod sizing;

pub use memring_engine::cluster::forecast::TimeLeft;
pub use memring_engine::cluster::membership::OtherRing;
pub use memring_engine::report::EstimateView;
use serde::Serialize;

pub use self::remedy::{Remedy, join_names};
pub use self::report::{NodeReport, NodeResult, ReportedMember, RingStatus};
pub(crate) use self::report::{SETTINGS, STATS};
pub use self::rules::findings;

/// One problem. `memring doctor --json` and `/api/findings` are an array of these.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub struct DoctorFinding {
    /// The name of the node, its address if the name is unknown, `the ring` or `the cluster`.
    pub node: String,
    /// A sentence that names its subject, such as "n3 is down".
    pub finding: String,
    /// What the operator should do.
    pub remedy: Remedy,
}

/// What has happened to the nodes and needs no remedy now. Unlike a finding, a note is no fault of the cluster.
pub fn notes(results: &[NodeResult]) -> Vec<String> {
    let mut notes = Vec::new();
    for report in results.iter().filter_map(|result| result.report.as_ref().ok()) {
        let RingStatus { node, saved_item_losses, .. } = &report.status;
        notes.extend(saved_item_losses.iter().map(|loss| format!("{node} lost saved items at its start: {loss}")));
    }
    notes
}
