//! The client library against scripted servers. `tests/tests/client.rs` runs it against real nodes.
//!
//! All files of this folder are modules of one executable, because each executable is linked and run on its own.

// Test support.
mod stand_in;

mod cache;
mod canned_server;
mod features;
mod lazy;
mod spans;
mod tls;
