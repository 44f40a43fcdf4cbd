//! Keeps the feed over a graceful restart, in two files beside the snapshot: its notes, which hold the progress of
//! mirrors, and its logs.
//!
//! They have files of their own because release 0.3.0 refuses any addition to the snapshot of a single node, and a
//! single node with `--disk` writes no snapshot. The engine's `state/feed/` has the formats.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use memring_config::read_limited;
use memring_engine::state::saved::SavedCopies;
use memring_engine::state::{Feed, Shared};
use memring_protocol::entry::UnixMillis;
use memring_server::storage::snapshot::{SnapshotFile, with_suffix};

pub(super) const NOTES: FeedFile = FeedFile {
    suffix: ".notes",
    content: "the progress of mirrors",
    // Twice what the most notes of the largest size take.
    bytes_max: 256 * 1024,
};

pub(super) const LOGS: FeedFile =
    FeedFile { suffix: ".feed", content: "the feed of changes", bytes_max: Feed::EXPORTED_LOGS_BYTES_MAX as u64 };

/// A disk that hangs must not keep the node from handling signals and probes.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) struct FeedFile {
    /// Follows the name of the snapshot.
    pub(super) suffix: &'static str,
    /// What messages call it.
    content: &'static str,
    bytes_max: u64,
}

/// Saves the feed. `stop` is `None` for a node without other members, which starts a new ring and so new logs.
pub(super) async fn save(shared: &Shared, stop: Option<&SavedCopies>, snapshot: &SnapshotFile) {
    if let Some(notes) = shared.feed.export_notes() {
        NOTES.write(snapshot, notes.into_bytes()).await;
    }
    if let Some(logs) = stop.and_then(|stop| shared.feed.export_logs(stop)) {
        LOGS.write(snapshot, logs).await;
    }
}

/// Reads and removes the files.
pub(super) async fn restore(shared: &Shared, now: UnixMillis, snapshot: &SnapshotFile) {
    NOTES.take(snapshot, |bytes| shared.feed.import_notes(now, bytes)).await;
    LOGS.take(snapshot, |bytes| shared.feed.import_logs(bytes)).await;
}

impl FeedFile {
    async fn write(self, snapshot: &SnapshotFile, bytes: Vec<u8>) {
        let path = with_suffix(snapshot.path(), self.suffix);
        let write = move |path: PathBuf| {
            File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(&bytes)
        };

        if let Err(error) = on_other_thread(&path, write).await {
            tracing::warn!("cannot save {} to {}: {error}", self.content, path.display());
        }
    }

    /// Passes the file to `import`, which returns whether it can use it.
    async fn take(self, snapshot: &SnapshotFile, import: impl FnOnce(&[u8]) -> bool) {
        let path = with_suffix(snapshot.path(), self.suffix);
        let take = move |path: PathBuf| {
            let bytes = read_limited(&path, self.bytes_max);

            // If the notes stay, a mirror at worst sends some changes again. The logs count only with their snapshot.
            let _ = fs::remove_file(path);
            bytes
        };

        let why = match on_other_thread(&path, take).await.map(|bytes| import(&bytes)) {
            Ok(true) => return,
            Ok(false) => "it is damaged, or its format is unknown".to_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => return,
            Err(error) => error.to_string(),
        };
        tracing::warn!("cannot restore {} from {}: {why}", self.content, path.display());
    }
}

async fn on_other_thread<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let path = path.to_owned();
    tokio::time::timeout(DISK_TIMEOUT, tokio::task::spawn_blocking(move || work(path))).await??
}
