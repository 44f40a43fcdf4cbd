//! The log of a node. It is a file, because a pipe that nobody reads would fill up.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;

/// A file that a process writes, and the position up to which a test has read it.
#[derive(Debug)]
pub(crate) struct Log {
    file: File,
    position: u64,
}

impl Log {
    /// Creates a log that is removed when the node is dropped.
    pub(crate) fn temporary() -> Self {
        Self { file: tempfile::tempfile().expect("a temporary file"), position: 0 }
    }

    /// Opens a log that outlasts the node. New lines are appended to the file.
    pub(crate) fn open(path: &Path) -> std::io::Result<Self> {
        let file = File::options().create(true).read(true).append(true).open(path)?;
        Ok(Self { file, position: 0 })
    }

    /// Returns the output for a new process. The lines of earlier processes count as read.
    pub(crate) fn output(&mut self) -> std::io::Result<Stdio> {
        self.position = self.file.metadata()?.len();
        Ok(self.file.try_clone()?.into())
    }

    /// Returns all complete lines, read or not.
    pub(crate) fn lines(&self) -> Vec<String> {
        let bytes = self.bytes_from(0);
        bytes.split_inclusive(|byte| *byte == b'\n').filter_map(complete_line).collect()
    }

    /// Returns the next line, if it is complete.
    pub(crate) fn next_line(&mut self) -> Option<String> {
        let bytes = self.bytes_from(self.position);
        let bytes = bytes.split_inclusive(|byte| *byte == b'\n').next()?;
        let line = complete_line(bytes)?;

        self.position += bytes.len() as u64;
        Some(line)
    }

    /// The process shares the offset of the file, so a read must not move it.
    fn bytes_from(&self, position: u64) -> Vec<u8> {
        let len = self.file.metadata().expect("the log is open").len();
        let mut bytes = vec![0; (len - position) as usize];

        self.file.read_exact_at(&mut bytes, position).expect("the log only grows");
        bytes
    }
}

fn complete_line(bytes: &[u8]) -> Option<String> {
    bytes.strip_suffix(b"\n").map(|line| String::from_utf8_lossy(line).into_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::Log;

    #[test]
    fn a_line_is_returned_once_and_only_when_it_is_complete() {
        let mut log = Log::temporary();

        log.file.write_all(b"first\nsec").expect("written");
        assert_eq!([log.next_line(), log.next_line()], [Some("first".to_owned()), None]);
        assert_eq!(log.lines(), ["first"]);

        log.file.write_all(b"ond\n").expect("written");
        assert_eq!([log.next_line(), log.next_line()], [Some("second".to_owned()), None]);
        assert_eq!(log.lines(), ["first", "second"]);
    }
}
