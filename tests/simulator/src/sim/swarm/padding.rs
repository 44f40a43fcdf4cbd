//! Values that are too large for the nodes with the lower `-I`.

const LARGE_VALUE_BYTES: usize = 2000;

/// Makes a number too large for some nodes.
pub(super) fn padding() -> String {
    "~".repeat(LARGE_VALUE_BYTES)
}

pub(super) fn without_padding(value: &[u8]) -> String {
    String::from_utf8_lossy(value).trim_end_matches('~').to_owned()
}
