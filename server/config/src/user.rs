//! The user of memcached's `-u`, to whom a process that starts as root switches.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};

use nix::errno::Errno;
use nix::unistd::{self, Gid, Uid};

/// A user of the system, with its primary group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SystemUser {
    name: String,
    uid: Uid,
    gid: Gid,
}

impl SystemUser {
    /// Looks up the user with this name or number. Returns `None` unless the process is root: memcached then ignores
    /// `-u`, and charts rely on that.
    pub fn lookup(name: &str) -> Result<Option<Self>, String> {
        if name.is_empty() || !(unistd::getuid().is_root() || unistd::geteuid().is_root()) {
            return Ok(None);
        }
        // To the system calls, the largest number means "no change".
        let number = if name == "root" { Some(0) } else { name.parse().ok().filter(|number| *number != u32::MAX) };
        let (uid, gid) = match (unistd::User::from_name(name), number.map(Uid::from_raw)) {
            (Ok(Some(user)), _) => (user.uid, user.gid),
            // A container image may have no user database.
            (_, Some(uid)) => {
                let known = unistd::User::from_uid(uid).ok().flatten();
                (uid, known.map_or(Gid::from_raw(uid.as_raw()), |user| user.gid))
            }
            (Ok(None), None) => return Err("no such user; create it, or name another one".to_owned()),
            (Err(error), None) => return Err(format!("cannot look the user up: {error}")),
        };
        Ok(Some(Self { name: name.to_owned(), uid, gid }))
    }

    /// Permanently switches all threads to this user, without supplementary groups.
    pub fn drop_privileges(&self) -> Result<(), String> {
        if self.is_root() {
            return Ok(());
        }
        let failed = |error: Errno| {
            format!(
                "-u {}: cannot change to this user: {error}; allow CAP_SETUID and CAP_SETGID, or start as the user",
                self.name
            )
        };
        match unistd::setgroups(&[]) {
            Ok(()) => {}
            // A user namespace can forbid this and allow the rest. memcached continues too.
            Err(Errno::EPERM) => tracing::warn!("-u {}: not permitted to drop the supplementary groups", self.name),
            Err(error) => return Err(failed(error)),
        }
        unistd::setresgid(self.gid, self.gid, self.gid).map_err(failed)?;
        unistd::setresuid(self.uid, self.uid, self.uid).map_err(failed)
    }

    /// Runs `action` as this user, and switches back. Root without `CAP_DAC_OVERRIDE`, as in Debian's memcached unit,
    /// cannot open the user's files.
    pub(crate) fn impersonate<T>(&self, action: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        if self.is_root() {
            return action();
        }
        let failed = |error: Errno| format!("cannot act as the user {}: {error}", self.name);
        let (uids, gids) = (unistd::getresuid().map_err(failed)?, unistd::getresgid().map_err(failed)?);
        unistd::setresgid(self.gid, self.gid, gids.saved).map_err(failed)?;
        let changed = unistd::setresuid(self.uid, self.uid, Uid::from_raw(0));
        let result = changed.map_err(failed).and_then(|()| action());
        unistd::setresuid(uids.real, uids.effective, uids.saved).map_err(failed)?;
        unistd::setresgid(gids.real, gids.effective, gids.saved).map_err(failed)?;
        result
    }

    /// Makes this user and its group the owners of an open file or directory.
    pub fn take_ownership(&self, file: &File) -> io::Result<()> {
        fchown(file, Some(self.uid.as_raw()), Some(self.gid.as_raw()))
    }

    /// Whether a file belongs to this user.
    pub fn owns(&self, file: &Metadata) -> bool {
        file.uid() == self.uid.as_raw()
    }

    /// Whether this user is root, so that nothing changes.
    pub fn is_root(&self) -> bool {
        self.uid.is_root()
    }
}
