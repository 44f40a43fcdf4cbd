//! Importing a file that `memring export` wrote.
//!
//! A regular file is checked as a whole first, so that a damaged one changes nothing unless that is wanted. A pipe can be read
//! only once: its items are stored as they arrive, each after its checksum. Must not know the format.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;

use clap::ArgMatches;

use super::{prefix_of, rate_of, report};
use crate::items::cache::Cache;
use crate::items::copy::{Carried, Peer};
use crate::items::evictions::Evictions;
use crate::items::item_file::{Fault, ItemReader};
use crate::items::pace::Pace;
use crate::items::progress::Progress;
use crate::items::tally::CopyCounts;
use crate::json;
use crate::outcome::{self, Failure, INTERRUPTED};
use crate::servers::Servers;

/// Bytes that are read at a time.
const BUFFER_BYTES: usize = 1024 * 1024;

/// Items of one batch, and the bytes of values after which it is full.
const BATCH_ITEMS: usize = 20;
const BATCH_BYTES: usize = 256 * 1024;

/// What is known of the items before they are stored.
#[derive(Default)]
struct Checked {
    /// How many are whole; `None` for a pipe.
    count: Option<u64>,
    /// What follows them, if not the end.
    fault: Option<Fault>,
}

pub(super) async fn import(matches: &ArgMatches, path: &Path) -> Result<ExitCode, Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let file = if is_stdin { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(path) };
    let file = file.map_err(|error| format!("{name}: {error}"))?;
    if file.is_terminal() {
        return Err(Failure::Usage(format!("{name} is a terminal; pipe the output of memring export into it")));
    }
    let Checked { count, fault } = check(&file).map_err(|fault| format!("{name}: {fault}"))?;
    if let (Some(count), Some(fault)) = (count, &fault) {
        let message = format!("{name}: {fault} after {count} whole items");
        if !matches.get_flag("partial") {
            return Err(Failure::Failed(format!("{message}; nothing was imported (--partial imports these items)")));
        }
        outcome::complain(&message);
    }
    let to = Cache::target(Servers::from_args(matches)?).await?;
    let mut items = reader(&file).map_err(|fault| format!("{name}: {fault}"))?;
    let (mut tally, as_json) = (CopyCounts::default(), json::is_enabled(matches));
    let (mut progress, mut evictions) = (Progress::new(as_json), Evictions::watch(&to).await);
    let ended = tokio::select! {
        ended = copy(matches, &mut items, count, &to, &mut tally, &mut progress, &mut evictions) => Some(ended),
        // A read from a pipe can block this thread, so Ctrl-C keeps its default action there.
        _ = tokio::signal::ctrl_c(), if count.is_some() => None,
    };
    progress.end();
    let Some(ended) = ended else {
        outcome::complain(&format!("stopped: {}", tally.line()));
        return Ok(ExitCode::from(INTERRUPTED));
    };
    let late_fault = ended?;
    if let Some(fault) = &late_fault {
        outcome::complain(&format!("{name}: {fault} after {} whole items; only these were imported", items.count));
    }
    evictions.finish().await;
    Ok(report(&tally, as_json, fault.is_none() && late_fault.is_none()))
}

fn reader(file: &File) -> Result<ItemReader<BufReader<&File>>, Fault> {
    ItemReader::new(BufReader::with_capacity(BUFFER_BYTES, file))
}

/// Reads a regular file to its end, and returns to where it was.
fn check(mut file: &File) -> Result<Checked, Fault> {
    if !file.metadata()?.is_file() {
        return Ok(Checked::default());
    }
    let start = file.stream_position()?;
    let mut items = reader(file)?;
    let fault = loop {
        match items.next() {
            Ok(Some(_)) => {}
            end => break end.err(),
        }
    };
    file.seek(SeekFrom::Start(start))?;
    Ok(Checked { count: Some(items.count), fault })
}

/// Stores `count` items, or all if that is not known. Returns the fault that ended them early, if any.
async fn copy(
    matches: &ArgMatches,
    items: &mut ItemReader<BufReader<&File>>,
    count: Option<u64>,
    to: &Cache,
    tally: &mut CopyCounts,
    progress: &mut Progress,
    evictions: &mut Evictions<'_>,
) -> Result<Option<Fault>, String> {
    let (prefix, mut pace) = (prefix_of(matches).as_bytes(), Pace::new(rate_of(matches)));
    let mut target = Peer::new(to, 0);
    loop {
        let (mut batch, mut bytes, mut end) = (Vec::<Carried>::new(), 0, None);
        while end.is_none() && batch.len() < BATCH_ITEMS && bytes < BATCH_BYTES {
            match if Some(items.count) == count { Ok(None) } else { items.next() } {
                Ok(Some(carried)) if carried.key.starts_with(prefix) => {
                    bytes += carried.item.bytes.len();
                    batch.push(carried);
                }
                Ok(Some(_)) => {}
                last => end = Some(last.err()),
            }
        }
        pace.wait(batch.len(), bytes as u64).await;
        target.add(batch, tally).await?;
        evictions.check(progress).await;
        progress.show(items.count, count);
        if let Some(fault) = end {
            return Ok(fault);
        }
    }
}
