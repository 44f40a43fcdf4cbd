//! A CA for tests, with a folder of what it has signed.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use memring_tls::{MinVersion, ServerConfig, ServerFiles, Validity, Verify, server_config};
use tempfile::TempDir;

/// A certificate authority for tests, with its files in a temporary directory.
pub(crate) struct Authority {
    folder: TempDir,
    own: memring_tls::Authority,
}

pub(crate) fn for_days(days: u64) -> Validity {
    #[expect(clippy::disallowed_methods, reason = "certificates are checked against the real time")]
    let now = SystemTime::now();
    Validity { now, duration: Duration::from_secs(days * 24 * 60 * 60) }
}

/// What ended long ago.
pub(crate) fn ended() -> Validity {
    Validity { now: SystemTime::UNIX_EPOCH + Duration::from_secs(1_500_000_000), duration: Duration::from_secs(60) }
}

impl Authority {
    pub(crate) fn new() -> Self {
        let (own, signed) = memring_tls::Authority::new(for_days(9)).expect("a CA");
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("ca.crt"), signed.cert).expect("written");
        Self { folder, own }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The same for a command line.
    pub(crate) fn text(&self, name: &str) -> String {
        self.path(name).to_string_lossy().into_owned()
    }

    /// Writes `name.crt` and `name.key`, for these names.
    pub(crate) fn sign(&self, name: &str, names: &[&str], validity: Validity) {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let signed = self.own.sign(&names, validity).expect("signed");
        fs::write(self.path(&format!("{name}.crt")), signed.cert).expect("written");
        fs::write(self.path(&format!("{name}.key")), signed.key).expect("written");
    }

    pub(crate) fn server(&self, names: &[&str], verify: Verify) -> Arc<ServerConfig> {
        self.sign("server", names, for_days(1));
        self.server_of("server", verify)
    }

    /// A server with what was signed under this name.
    pub(crate) fn server_of(&self, name: &str, verify: Verify) -> Arc<ServerConfig> {
        let [cert, key] = ["crt", "key"].map(|end| self.path(&format!("{name}.{end}")));
        let files = ServerFiles { cert, key, ca: Some(self.path("ca.crt")) };
        server_config(&files, verify, MinVersion::V1_2).expect("a server")
    }
}
