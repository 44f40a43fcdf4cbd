//! Parses `--disk FILE:SIZE,…`. The files are opened later, when the node starts.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::units::bytes;

/// The allowed file sizes: from eight segments up to as many as can be scanned in milliseconds.
pub const DISK_BYTES: RangeInclusive<u64> = 64 << 20..=8 << 40;

/// The maximum number of files. Each has its own threads.
const DISKS_MAX: usize = 16;

/// A file for values that do not fit in memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskSpec {
    /// The path of the file.
    pub path: PathBuf,
    /// The maximum size of the file.
    pub bytes: u64,
}

impl fmt::Display for DiskSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}m", self.path.display(), self.bytes >> 20)
    }
}

pub(crate) fn disks(text: &str) -> Result<Vec<DiskSpec>, String> {
    let files: Vec<DiskSpec> =
        text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(disk).collect::<Result<_, _>>()?;
    if files.len() > DISKS_MAX {
        return Err(format!("{} files exceed the limit of {DISKS_MAX}", files.len()));
    }
    if let Some(twice) =
        files.iter().enumerate().find(|(at, file)| files[..*at].iter().any(|one| one.path == file.path))
    {
        return Err(format!("{} is there twice", twice.1.path.display()));
    }
    Ok(files)
}

fn disk(text: &str) -> Result<DiskSpec, String> {
    let expected = || format!("expected FILE:SIZE, such as /data/cache:100g, not {text:?}");
    let (path, size) = text.rsplit_once(':').ok_or_else(expected)?;
    // Disks are large, so `t` and `p` are accepted too. memcached also has `t`.
    let large = [("t", 40), ("p", 50)].iter().find_map(|(unit, bits)| {
        let number = size.to_ascii_lowercase().trim_end_matches(['i', 'b']).strip_suffix(unit)?.parse::<u64>().ok()?;
        number.checked_mul(1 << bits)
    });
    let bytes = large.or_else(|| bytes(size, 1 << 20).ok()).ok_or_else(expected)?;
    if path.is_empty() || path.ends_with('/') {
        return Err(expected());
    }
    if !DISK_BYTES.contains(&bytes) {
        return Err(format!("a file has {}m to {}t, not {size}", DISK_BYTES.start() >> 20, DISK_BYTES.end() >> 40));
    }
    Ok(DiskSpec { path: path.into(), bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_have_sizes() {
        let file = |path: &str, bytes| DiskSpec { path: path.into(), bytes };
        for (text, files) in [
            ("/data/file:9G", vec![file("/data/file", 9 << 30)]),
            ("a:64, /b:c:2t,", vec![file("a", 64 << 20), file("/b:c", 2 << 40)]),
            ("", vec![]),
        ] {
            assert_eq!(disks(text), Ok(files), "{text}");
        }
        let expected = |text: &str| format!("expected FILE:SIZE, such as /data/cache:100g, not {text:?}");
        for (text, error) in [
            ("/data", expected("/data")),
            ("/data:", expected("/data:")),
            ("/data/:1g", expected("/data/:1g")),
            (":1g", expected(":1g")),
            ("/a:63m", "a file has 64m to 8t, not 63m".to_owned()),
            ("/a:9Ti", "a file has 64m to 8t, not 9Ti".to_owned()),
            ("/a:1g,/a:2g", "/a is there twice".to_owned()),
        ] {
            assert_eq!(disks(text), Err(error), "{text}");
        }
    }
}
