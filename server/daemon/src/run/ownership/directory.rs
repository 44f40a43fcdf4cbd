//! An open directory, in which root finds files without following a symbolic or a hard link.
//!
//! Another user may change the names in it at any time. So a file is opened once, and all checks and changes use that
//! descriptor.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat};

/// A directory that was reached without a symbolic link.
pub(super) struct Directory {
    pub(super) file: File,
    /// Only for messages: it may lead elsewhere by now.
    pub(super) path: PathBuf,
}

impl Directory {
    /// Opens one component after the other, because `O_NOFOLLOW` applies only to the last one.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(if path.is_absolute() { "/" } else { "." })?;
        let start = Self { file, path: PathBuf::new() };
        path.iter().try_fold(start, |directory, name| directory.subdirectory(name.as_ref()))
    }

    pub(super) fn subdirectory(&self, name: &Path) -> io::Result<Self> {
        let path = self.path.join(name);
        match self.open_entry(name, OFlags::DIRECTORY) {
            Ok(file) => Ok(Self { file, path }),
            Err(_) if path.is_symlink() => Err(io::Error::other(format!("{} is a symbolic link", path.display()))),
            Err(error) => Err(error),
        }
    }

    /// Opens a regular file that has no other name.
    pub(super) fn regular_file(&self, name: &Path) -> io::Result<File> {
        let refusal = || io::Error::other("it is a link, or not a regular file");
        // Even opening a device can have an effect.
        if !self.metadata(name)?.is_file() {
            return Err(refusal());
        }

        let file = self.open_entry(name, OFlags::NONBLOCK | OFlags::NOCTTY)?;
        if self.has_only_name_of(&file, name)? { Ok(file) } else { Err(refusal()) }
    }

    /// Describes an entry itself, also if it is a symbolic link.
    pub(super) fn metadata(&self, name: &Path) -> io::Result<Metadata> {
        self.entry_path(name).symlink_metadata()
    }

    pub(super) fn names(&self) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(descriptor_path(&self.file))?.map(|entry| Ok(entry?.file_name().into())).collect()
    }

    /// A path to an entry that stays in this directory, whatever is renamed meanwhile.
    pub(super) fn entry_path(&self, name: &Path) -> PathBuf {
        descriptor_path(&self.file).join(name)
    }

    fn open_entry(&self, name: &Path, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(openat(&self.file, name, flags, Mode::empty())?.into())
    }

    fn has_only_name_of(&self, file: &File, name: &Path) -> io::Result<bool> {
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.nlink() != 1 {
            return Ok(false);
        }

        // The count is also 1 if the name was a hard link and has been removed since the open. Linux then permanently
        // marks the descriptor's path as deleted. Reading the directory waits for a removal that is under way.
        let directory = descriptor_path(&self.file);
        fs::read_dir(&directory)?.next().transpose()?;
        Ok(descriptor_path(file).read_link()? == directory.read_link()?.join(name))
    }
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_link_that_is_removed_after_the_open_is_noticed() {
        let top = tempfile::tempdir().expect("a folder");
        let directory = Directory::open(&top.path().canonicalize().expect("it exists")).expect("opened");
        let link = top.path().join("link");
        fs::write(top.path().join("other"), "").expect("written");
        fs::hard_link(top.path().join("other"), &link).expect("linked");

        let file = File::open(&link).expect("opened");
        fs::remove_file(&link).expect("removed");

        assert!(!directory.has_only_name_of(&file, "link".as_ref()).expect("checked"));
        assert!(directory.regular_file("other".as_ref()).is_ok());
    }
}
