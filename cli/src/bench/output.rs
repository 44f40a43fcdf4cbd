//! A file that figures of a load are written to when it is over, and that is opened before.
//!
//! What it had stays in it until then. Must not know what is written.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// See the top of the file.
#[derive(Debug)]
pub(super) struct OutputFile {
    path: PathBuf,
    file: File,
    /// Nobody has written to it yet, and it was not there before.
    is_new: bool,
}

impl OutputFile {
    /// An error names the file.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        // Opening a pipe would wait for somebody to read it.
        if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(format!("{}: not a regular file", path.display()));
        }
        let (file, is_new) = match OpenOptions::new().write(true).create_new(true).open(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                (OpenOptions::new().write(true).open(path), false)
            }
            created => (created, true),
        };
        let file = file.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path: path.to_owned(), file, is_new })
    }

    pub(super) fn write(mut self, bytes: &[u8]) -> Result<(), String> {
        let written = self.file.set_len(0).and_then(|()| self.file.write_all(bytes));
        written.map_err(|error| format!("{}: {error}", self.path.display()))?;
        self.is_new = false;
        Ok(())
    }
}

impl Drop for OutputFile {
    /// A load that shows nothing leaves no file.
    fn drop(&mut self) {
        if self.is_new {
            let _ = fs::remove_file(&self.path);
        }
    }
}
