//! Result files, which are opened before a load so that errors show early.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// A result file. Its previous contents are kept until the results are written.
#[derive(Debug)]
pub(super) struct OutputFile {
    path: PathBuf,
    file: File,
    /// Whether `open` created the file and nothing has been written yet.
    is_new: bool,
}

impl OutputFile {
    /// Opens or creates the file without truncating it. An error names the file.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        // Opening a pipe would block until it has a reader.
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
    /// Removes a newly created file if the load produced no results.
    fn drop(&mut self) {
        if self.is_new {
            let _ = fs::remove_file(&self.path);
        }
    }
}
