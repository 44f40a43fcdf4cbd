//! Writes a snapshot when the node stops and the store no longer changes.
//!
//! Nothing is synced. Written data outlives the process, and a machine that shuts down flushes it to the disk.
//! Checksums reveal what a power failure has lost.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use memring_engine::now::Mono;
use memring_engine::state::Shared;
use memring_engine::state::saved::{SavedCopies, SectionWriter};
use memring_engine::state::snapshot::{SnapshotCursor, SnapshotPage};

use super::FileJob;
use super::header::{self, SnapshotHeader};
use super::pace::{OutOfTime, Pace};

/// How often a member begins its file, each time with fewer partitions.
const ATTEMPTS_MAX: usize = 4;

/// The next attempt plans with this part of the items that the last one has shown to fit.
const RETRY_MARGIN: f64 = 0.9;

struct WriteSummary {
    items: u64,
    bytes: u64,
    /// Why the file is incomplete, if it is.
    truncation: Option<String>,
}

/// Writes the items of a ring's only member, until the job is cancelled or the deadline passes.
pub(super) fn write_items(path: &Path, shared: &Shared, job: &FileJob, deadline: Mono) {
    let (now, held) = (job.clock.now().cluster, shared.items_held());
    let header =
        SnapshotHeader::new(&shared.settings().cluster, shared.wall_ahead().to_wall(now), held, shared.flush_state());
    let mut snapshot = SnapshotCursor::default();
    let mut pages = std::iter::from_fn(|| shared.next_snapshot_page(now, &mut snapshot));
    let in_time = |_| if job.clock.mono() > deadline { Err(OutOfTime) } else { Ok(()) };
    let written = write_file(path, header, &mut pages, job, in_time);
    if shared.pending_prefixes().is_some_and(|table| table.next_due().is_some())
        && let Err(error) = append_prefix_flushes(path, shared, &written)
    {
        tracing::error!("cannot save a delayed prefix flush to {}, so no item is kept: {error}", path.display());
        let _ = std::fs::remove_file(path);
        return;
    }
    match written {
        Ok(WriteSummary { items, bytes, truncation: None }) => log_saved(path, items, bytes, job),
        Ok(WriteSummary { items, truncation: Some(why), .. }) => {
            let path = path.display();
            tracing::error!("saved only the {items} most-read of {held} items to {path}: {why}");
        }
        Err(error) => tracing::error!("cannot save any of {held} items to {}: {error}", path.display()),
    }
}

/// Appends the table of prefix flushes, so that a delayed one still happens after the restart. One that has already
/// happened needs no record, because its items are not written.
fn append_prefix_flushes(path: &Path, shared: &Shared, written: &io::Result<WriteSummary>) -> io::Result<()> {
    if !matches!(written, Ok(WriteSummary { truncation: None, .. })) {
        return Err(io::Error::other("the file is incomplete"));
    }
    let table = SnapshotPage { bytes: shared.export_prefix_flushes()[..].into(), ..SnapshotPage::default() };
    write_page(&mut File::options().append(true).open(path)?, &table).map(drop)
}

/// Writes the items of a member of a larger ring, and returns the id of the file.
///
/// The other nodes rely on a restored copy having every item that it had. So if space or time runs short, the file is
/// begun again with fewer partitions, and an incomplete one is removed.
pub(super) fn write_copies(
    path: &Path,
    shared: &Shared,
    mut saved: SavedCopies,
    job: &FileJob,
    deadline: Mono,
) -> Option<u64> {
    let written_at = shared.wall_ahead().to_wall(job.clock.now().cluster);
    let held = shared.keys_held();
    let mut expected = held;
    let mut shortage: Option<String> = None;

    for _ in 0..ATTEMPTS_MAX {
        let header = SnapshotHeader::of_member(&shared.settings().cluster, written_at, expected);
        let mut pace = Pace::new(job.clock.mono(), deadline, expected);
        let mut sections = SectionWriter::new(shared, saved.clone());
        let written = write_file(path, header, &mut sections, job, |items| pace.check(job.clock.mono(), items));

        let (items, why) = match written {
            Ok(WriteSummary { items, bytes, truncation: None }) => {
                match shortage {
                    Some(why) => tracing::error!("saved only {items} of {held} items to {}: {why}", path.display()),
                    None => log_saved(path, items, bytes, job),
                }
                return Some(header.id());
            }
            Ok(WriteSummary { items, truncation: Some(why), .. }) => (items, why),
            Err(error) => (0, error.to_string()),
        };
        shortage.get_or_insert(why);

        let share = RETRY_MARGIN * (pace.feasible_items().unwrap_or(items) as f64 / expected.max(1) as f64).min(1.0);
        expected = (expected as f64 * share) as u64;
        if job.is_cancelled() || saved.keep_share(share) == 0 {
            break;
        }
    }

    let why = shortage.unwrap_or_default();
    tracing::error!("cannot save the items to {}: {why}; the next start fetches them from other nodes", path.display());
    // If this fails, the next start finds the file incomplete.
    let _ = std::fs::remove_file(path);
    None
}

fn log_saved(path: &Path, items: u64, bytes: u64, job: &FileJob) {
    tracing::info!("saved {items} items to {} ({bytes} bytes, {} ms)", path.display(), job.elapsed().as_millis());
}

/// Writes the header, the pages and the trailer. A failure to write a page is reported as truncation, and not as an
/// error. `check_time` receives the number of items so far, before each page.
fn write_file(
    path: &Path,
    header: SnapshotHeader,
    pages: &mut dyn Iterator<Item = SnapshotPage>,
    job: &FileJob,
    mut check_time: impl FnMut(u64) -> Result<(), OutOfTime>,
) -> io::Result<WriteSummary> {
    // Only the owner may read the file, because it holds what clients have stored.
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(&header.to_bytes())?;
    let mut written = WriteSummary { items: 0, bytes: header::BYTES as u64, truncation: None };
    for page in pages {
        let result = if job.is_cancelled() {
            Err("the node has to stop at once".to_owned())
        } else if let Err(OutOfTime) = check_time(written.items) {
            Err("the time of --stop-wait is over".to_owned())
        } else {
            write_page(&mut file, &page).map_err(|error| error.to_string())
        };
        match result {
            Ok(bytes) => {
                written.items += page.items;
                written.bytes += bytes;
                job.set_progress(written.items, header.items.unwrap_or(0));
            }
            Err(why) => {
                // Without the partial page, the file is a valid snapshot of fewer items.
                file.set_len(written.bytes)?;
                return Ok(WriteSummary { truncation: Some(why), ..written });
            }
        }
    }
    let count = written.items.to_le_bytes();
    // The trailer: a page length of 0, the checksum of the item count, and the count.
    let end = [&[0; 4][..], &crc32fast::hash(&count).to_le_bytes(), &count].concat();
    let truncation = file.write_all(&end).err().map(|error| error.to_string());
    Ok(WriteSummary { bytes: written.bytes + end.len() as u64, truncation, ..written })
}

fn write_page(file: &mut File, page: &SnapshotPage) -> io::Result<u64> {
    let length = page.bytes.len() + page.value.len();
    let mut sum = crc32fast::Hasher::new();
    sum.update(&page.bytes);
    sum.update(&page.value);
    let fields = [(length as u32).to_le_bytes(), sum.finalize().to_le_bytes()].concat();
    for part in [&fields[..], &page.bytes, &page.value] {
        file.write_all(part)?;
    }
    Ok((fields.len() + length) as u64)
}
