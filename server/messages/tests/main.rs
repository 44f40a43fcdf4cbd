//! The bytes that nodes exchange, through the crate's public interface.
//!
//! All files of this folder are modules of one executable, because each executable is linked and run on its own.

// Test support.
mod samples;

mod pinned;
