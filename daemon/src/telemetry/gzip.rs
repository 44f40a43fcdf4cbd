//! Compresses bytes in the gzip format (RFC 1952).

/// A gzip header: deflate, no file name, no time, unknown operating system.
pub(crate) const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// From 0 to 10: more costs time and saves little.
const DEFLATE_LEVEL: u8 = 5;

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut written = HEADER.to_vec();
    written.extend(miniz_oxide::deflate::compress_to_vec(bytes, DEFLATE_LEVEL));
    written.extend(crc32fast::hash(bytes).to_le_bytes());
    written.extend((bytes.len() as u32).to_le_bytes());
    written
}
