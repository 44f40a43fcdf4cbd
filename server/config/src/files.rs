//! Reads whole files, within a limit.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Reads a file of at most `bytes_max` bytes. The limit also holds for a pipe or a device, whose size is unknown.
pub fn read_limited(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;

    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("more than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Like [`read_limited`], for a file of text.
pub fn read_limited_text(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<String> {
    let bytes = read_limited(path, bytes_max)?;
    String::from_utf8(bytes).map_err(|_| io::Error::new(ErrorKind::InvalidData, "not valid UTF-8: save it as UTF-8"))
}
