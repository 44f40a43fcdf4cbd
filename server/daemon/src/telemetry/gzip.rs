//! Compresses bytes in the gzip format (RFC 1952).

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

/// From 0 to 9: more costs time and saves little.
const LEVEL: Compression = Compression::new(5);

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), LEVEL);
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("writing to a vector does not fail")
}
