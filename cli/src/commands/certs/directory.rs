//! The directory that `memring certs` manages: a CA and the certificates that it has signed.
//!
//! Files are replaced atomically. New private keys are readable only by their owner.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use memring_tls::{Authority, CertificateInfo, CertifiedKeyPem, Validity};

const CA_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The file modes of private keys and of certificates.
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

pub(super) const CA: &str = "ca";

/// A directory with a CA (`ca.crt`, `ca.key`) and certificates (`NAME.crt`, `NAME.key`).
pub(super) struct CertDir(PathBuf);

/// A certificate in the directory that has its private key beside it.
pub(super) struct IssuedCert {
    /// The file name without `.crt`.
    pub(super) name: String,
    pub(super) info: CertificateInfo,
}

impl CertDir {
    pub(super) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Opens a directory that must already contain a CA certificate.
    pub(super) fn existing(path: &Path) -> Result<Self, String> {
        let own = Self::new(path);
        match own.path("ca.crt").is_file() {
            true => Ok(own),
            false => Err(format!("{}: not there; make it with memring certs create", own.path("ca.crt").display())),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Loads the CA, or creates one. Also returns whether it was created.
    pub(super) fn authority(&self) -> Result<(Authority, bool), String> {
        let (cert, key) = (self.path("ca.crt"), self.path("ca.key"));
        match (cert.exists(), key.exists()) {
            (true, true) => {
                let text = memring_tls::read_text(&key).map_err(|error| error.to_string())?;
                let text = String::from_utf8_lossy(&text);
                let unusable = |why: &dyn ToString| format!("{}: {}", key.display(), why.to_string());
                let authority = Authority::from_key(&text, validity(CA_LIFETIME)).map_err(|error| unusable(&error))?;
                match authority.is_in(&cert).map_err(|error| error.to_string())? {
                    true => Ok((authority, false)),
                    false => Err(unusable(&format!("not the key of {}, or not made by memring certs", cert.display()))),
                }
            }
            (true, false) => Err(format!("{}: not there; only its owner can sign certificates", key.display())),
            (false, true) => Err(format!("{}: there is a key without its {}", key.display(), cert.display())),
            (false, false) => {
                fs::create_dir_all(&self.0).map_err(|error| format!("{}: {error}", self.0.display()))?;
                let (authority, signed) = Authority::new(validity(CA_LIFETIME)).map_err(|error| error.to_string())?;
                self.write(CA, &signed)?;
                Ok((authority, true))
            }
        }
    }

    /// Issues the certificate `name` for the given host names and addresses, replacing any existing one. Returns its
    /// expiry as a Unix time.
    pub(super) fn sign(&self, authority: &Authority, name: &str, names: &[String], days: u32) -> Result<i64, String> {
        let lifetime = Duration::from_secs(u64::from(days) * 24 * 60 * 60);
        let signed = authority.sign(names, validity(lifetime)).map_err(|error| format!("{name}: {error}"))?;
        self.write(name, &signed)?;
        self.cert_info(name).map(|info| info.expires)
    }

    pub(super) fn cert_info(&self, name: &str) -> Result<CertificateInfo, String> {
        CertificateInfo::read(&self.path(&format!("{name}.crt"))).map_err(|error| error.to_string())
    }

    /// Whether there is a certificate or a key of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        ["crt", "key"].iter().any(|end| self.path(&format!("{name}.{end}")).exists())
    }

    pub(super) fn signed(&self) -> Result<Vec<IssuedCert>, String> {
        let unreadable = |error: io::Error| format!("{}: {error}", self.0.display());
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.0).map_err(unreadable)? {
            let name = entry.map_err(unreadable)?.file_name();
            let name = name.to_str().and_then(|name| name.strip_suffix(".crt"));
            if let Some(name) = name.filter(|name| *name != CA && self.path(&format!("{name}.key")).exists()) {
                found.push(IssuedCert { name: name.to_owned(), info: self.cert_info(name)? });
            }
        }
        found.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    fn write(&self, name: &str, signed: &CertifiedKeyPem) -> Result<(), String> {
        // Write the key first, so that a certificate never exists without it.
        self.replace(&format!("{name}.key"), &signed.key, PRIVATE)?;
        self.replace(&format!("{name}.crt"), &signed.cert, PUBLIC)
    }

    pub(super) fn replace_private(&self, name: &str, text: &str) -> Result<(), String> {
        self.replace(name, text, PRIVATE)
    }

    /// Replaces a file atomically, by renaming a temporary one. An existing file's owner and mode are kept.
    fn replace(&self, name: &str, text: &str, mode: u32) -> Result<(), String> {
        let named = self.path(name);
        // Replace the target of a symbolic link, not the link.
        let path = fs::canonicalize(&named).unwrap_or(named);
        let new = path.with_file_name(format!(".{name}.new"));
        let write = || {
            // An interrupted command may have left one behind.
            let _ = fs::remove_file(&new);
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&new)?;
            if let Ok(before) = fs::metadata(&path) {
                copy_permissions(&file, &before)?;
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &path)
        };
        write().map_err(|error| {
            let _ = fs::remove_file(&new);
            format!("{}: {error}", path.display())
        })
    }
}

fn copy_permissions(file: &File, before: &fs::Metadata) -> io::Result<()> {
    let now = file.metadata()?;
    if (now.uid(), now.gid()) != (before.uid(), before.gid()) {
        fchown(file, Some(before.uid()), Some(before.gid()))?;
    }
    file.set_permissions(fs::Permissions::from_mode(before.mode() & 0o777))
}

fn validity(lifetime: Duration) -> Validity {
    #[expect(clippy::disallowed_methods, reason = "certificates are valid by the real time")]
    let now = SystemTime::now();
    Validity { now, duration: lifetime }
}

/// Formats a Unix time as `YYYY-MM-DD`.
pub(super) fn format_date(seconds: i64) -> String {
    // Howard Hinnant's `civil_from_days`. Days count from 0000-03-01, 719,468 days before 1970, and years begin in
    // March, so that the leap day comes last. An era of 400 years has 146,097 days, and five months have 153.
    let days = seconds.div_euclid(24 * 60 * 60) + 719_468;
    let (era, day) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, month) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    format!("{:04}-{month:02}-{day:02}", era * 400 + year + i64::from(month <= 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_is_written_as_people_do() {
        for (seconds, shown) in [
            (0, "1970-01-01"),
            (86_399, "1970-01-01"),
            (951_782_400, "2000-02-29"),
            (951_868_800, "2000-03-01"),
            (1_798_761_599, "2026-12-31"),
            (4_107_542_400, "2100-03-01"),
            (-86_400, "1969-12-31"),
        ] {
            assert_eq!(format_date(seconds), shown);
        }
    }

    #[test]
    fn a_file_is_replaced_whole_and_keeps_its_readers() {
        let dir = tempfile::tempdir().expect("a folder");
        let own = CertDir::new(dir.path());
        let mode = |name: &str| fs::metadata(own.path(name)).expect("it is there").mode() & 0o777;
        own.replace("a", "1", PRIVATE).expect("written");
        assert_eq!(mode("a"), PRIVATE);
        fs::set_permissions(own.path("a"), fs::Permissions::from_mode(0o640)).expect("changed");
        std::os::unix::fs::symlink("a", own.path("b")).expect("a link");
        fs::write(own.path(".b.new"), "half").expect("written");
        own.replace("b", "2", PRIVATE).expect("written");
        assert_eq!((fs::read_to_string(own.path("a")).expect("text").as_str(), mode("a")), ("2", 0o640));
        assert!(own.replace("no/where", "3", PUBLIC).is_err());
    }
}
