//! A mirror follows the feed of one cluster, the *source*, and changes another, the *target*.
//!
//! ```text
//! reader ── pages ─────────► state/ ── batches ──► sender ◄── values
//! listing ─► copier ─ keys ─►  │ ▲
//!                       status ◄┘ └── notes, new rings ── monitor
//! ```
//!
//! `state/` makes the decisions, and the other files send the requests. `lifecycle` starts and stops them.
//!
//! This crate must not know sockets, files, signals or the terminal. It gets its connections from a [`Connector`], and
//! its time from tokio, so the simulator runs all of it in virtual time. Each `select!` is biased, so that a seed replays.

mod cluster;
mod context;
mod copier;
mod dumps;
mod lifecycle;
mod listing;
mod monitor;
mod preflight;
mod reader;
mod sender;
mod state;
mod values;
mod verify;

pub use self::cluster::{Connecting, Connector};
pub use self::context::{Mirror, MirrorError, Setup};
pub use self::dumps::{DumpError, MergedDumps, ServerDump};
pub use self::lifecycle::acknowledge_gap;
pub use self::state::{BEHIND_LAG, Checkpoint, LOST_AFTER, Obstacle, Policy, Status, Totals};
pub use self::verify::{Comparison, verify};
