//! Keeps the notes of the feed, which hold the progress of mirrors, in a file beside the snapshot.
//!
//! They have a file of their own because release 0.3.0 refuses any addition to the snapshot of a single node, and a
//! single node with `--disk` writes no snapshot. The engine's `state/feed/saved.rs` has the format.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use memring_engine::state::Shared;
use memring_protocol::entry::UnixMillis;
use memring_server::storage::snapshot::{SnapshotFile, with_suffix};

/// Follows the name of the snapshot.
pub(super) const NOTES_SUFFIX: &str = ".notes";

/// Twice what the most notes of the largest size take.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// A disk that hangs must not keep the node from handling signals and probes.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn save(shared: &Shared, snapshot: &SnapshotFile) {
    let Some(text) = shared.feed.export_notes() else { return };
    let path = with_suffix(snapshot.path(), NOTES_SUFFIX);

    let write = move |path: PathBuf| {
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(text.as_bytes())
    };
    if let Err(error) = on_other_thread(&path, write).await {
        tracing::warn!("cannot save the progress of mirrors to {}: {error}", path.display());
    }
}

/// Reads and removes the file.
pub(super) async fn restore(shared: &Shared, now: UnixMillis, snapshot: &SnapshotFile) {
    let path = with_suffix(snapshot.path(), NOTES_SUFFIX);
    let take = |path: PathBuf| {
        let mut bytes = Vec::new();
        File::open(&path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;

        // If the file stays, a mirror at worst sends some changes again.
        let _ = fs::remove_file(path);
        Ok(bytes)
    };

    let why = match on_other_thread(&path, take).await {
        Ok(bytes) if shared.feed.import_notes(now, &bytes) => return,
        Ok(_) => "its format is unknown".to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => return,
        Err(error) => error.to_string(),
    };
    tracing::warn!("cannot restore the progress of mirrors from {}: {why}", path.display());
}

async fn on_other_thread<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let path = path.to_owned();
    tokio::time::timeout(DISK_TIMEOUT, tokio::task::spawn_blocking(move || work(path))).await??
}
