//! Takes a full cluster through faults and planned operations, under steady load.
//!
//! ```text
//! size         each operation at two sizes   cluster  the operations, and what nodes report meanwhile
//! size_report  the medians of `size`         member   one process, its log and its metrics
//! soak         repeated faults for an hour   client   items, and a client that checks them
//! load         steady clients
//! ```

mod client;
mod cluster;
mod load;
mod member;
pub(crate) mod size;
mod size_report;
pub(crate) mod soak;

const MIB: f64 = (1 << 20) as f64;

/// Returns the value below which this share of the values lies, or NaN without values, which reaches no bar.
fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);

    let index = (sorted.len().saturating_sub(1) as f64 * share).round() as usize;
    sorted.get(index).copied().unwrap_or(f64::NAN)
}

/// Prints the header of a table whose rows follow as they are measured.
fn print_header(columns: &[&str]) {
    println!("\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
}
