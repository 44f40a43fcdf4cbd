//! The file in which a ring's only member keeps its items while its process is down.
//!
//! A node that stops writes it, with the items first that would be evicted last, for as long as the stop may take. The
//! next start reads it and removes it before the node serves: after a crash no old items come back. If a start is
//! stopped or killed, the file stays for the next one. A file of another version, or older than `--remove-after`, is
//! left aside with a log line. If the node finds a ring with other members, these have newer data, and the engine drops
//! the items. Damaged pages are left out and reported.
//!
//! Until the items are back only the admin port is open: clients and peers are refused and do not wait. Other threads
//! read and write, and the calling thread answers probes meanwhile.
//!
//! ```text
//! "memring snapshot" 16 bytes, version u16, readings begun u16, cluster u64, written at u64 (unix milliseconds)
//! from version 2 on: items held u64; flushes: floor u64, pending (asked u64, at u64), paced (stamp u64, from u64, over u64);
//!     crc32 u32 of all from the cluster on
//! pages: length u32, crc32 u32 of the page, a page (version 1: the reply to a fetch, as it goes between nodes)
//! from version 2 on: 0 u32, crc32 u32 of the count, count of the items u64; missing if not all of them were written
//! ```
//!
//! All numbers are little-endian. Must not know what a page says.

mod head;
mod read;
mod write;

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use memring_engine::now::Mono;
use memring_engine::state::Shared;

use self::read::{Found, Reading};
use crate::attending::{Attempt, Progress, Waiting};
use crate::data_dir::DataDir;
use crate::threads;

/// The file's name in the data directory.
const NAME: &str = "items.snapshot";

/// Its name when it was read. Earlier releases called one so that they were writing: of no use either.
const RETIRED: &str = "items.snapshot.tmp";

/// More threads would wait for the disk, or for each other.
const READERS_MAX: u16 = 8;

/// Keeps what the node holds, if it is the only member of its ring: until a moment at most, or the next reason to stop.
pub(crate) async fn keep(dir: &DataDir, shared: &Arc<Shared>, until: Mono, mut waiting: Waiting<'_>) {
    if !shared.is_only_member() {
        return;
    }
    let (path, shared) = (dir.path().join(NAME), Arc::clone(shared));
    waiting.save(move |attempt| write::write(&path, &shared, attempt, until)).await;
}

/// Takes back what a former life has kept, if it may, and removes the file. False if the node is to stop instead.
pub(crate) async fn take_back(
    dir: &DataDir,
    shared: &Arc<Shared>,
    progress: &Progress,
    mut waiting: Waiting<'_>,
) -> io::Result<bool> {
    let (folder, shared) = (dir.path().to_owned(), Arc::clone(shared));
    let is_first = dir.is_new();
    let work = move |attempt: &Attempt| {
        let settings = shared.settings();
        match Reading::open(&folder.join(NAME), &shared, attempt) {
            Found::Readable(reading) => {
                threads::together("snapshot", settings.workers.min(READERS_MAX), || reading.work());
                reading.end();
            }
            Found::Nothing if !is_first && !settings.joining => {
                let folder = folder.display();
                tracing::info!(
                    "{folder} has no saved items; a node that runs alone saves them at a planned stop (SIGTERM)"
                );
            }
            Found::Nothing | Found::Useless => {}
        }
    };
    let outcome = waiting.restore(progress, work).await;
    if matches!(outcome, Ok(true)) {
        // Here, where signals are seen: a stop before this line leaves the file, a later one finds a node to be kept anew.
        retire(dir.path());
    }
    outcome
}

/// Puts a snapshot that was read out of the way at once, and removes it later: of a large file that takes its time.
fn retire(dir: &Path) {
    let (path, retired) = (dir.join(NAME), dir.join(RETIRED));
    if std::fs::rename(&path, &retired).is_err() && path.exists() {
        read::remove(&path, File::options().write(true).open(&path).ok().as_ref());
    }
    let remove = move || drop(std::fs::remove_file(retired));
    if let Err(error) = threads::spawn("snapshot".to_owned(), remove) {
        tracing::warn!("{} stays until the next start: {error}", path.display());
    }
}
