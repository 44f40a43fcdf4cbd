//! Output and exit codes.

pub(crate) mod help;
pub(crate) mod json;
pub(crate) mod outcome;
pub(crate) mod table;

use std::io::Write;

/// Writes to standard output. Errors are ignored, because the reader may close the pipe early
/// (`memring status | head -1`).
pub(crate) fn print(text: &str) {
    print_bytes(text.as_bytes());
}

/// Like [`print()`], for bytes that may not be UTF-8.
pub(crate) fn print_bytes(bytes: &[u8]) {
    let mut out = std::io::stdout();
    let _ = out.write_all(bytes).and_then(|()| out.flush());
}
