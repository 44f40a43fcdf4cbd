//! Importing from a cache that runs.
//!
//! All keys are listed first, and then copied in small batches, so that the clients of the other cache hardly notice. A second, short
//! list has what was stored there meanwhile. Must not know how items are read and stored.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use tokio::time::Instant;

use super::{prefix_of, rate_of, report};
use crate::items::cache::Cache;
use crate::items::checkpoint::{Checkpoint, ImportJob, Mark};
use crate::items::copy::Peer;
use crate::items::duplicates::Duplicates;
use crate::items::evictions::Evictions;
use crate::items::pace::Pace;
use crate::items::progress::Progress;
use crate::items::retry::{Retry, Trouble};
use crate::items::source::SourceReader;
use crate::outcome::{self, Failure, INTERRUPTED};
use crate::servers::Servers;
use crate::{json, say};

/// How often it is written down how far the copy has come.
const SAVE_EVERY: Duration = Duration::from_millis(500);

/// The list of all keys, and that of what was stored while they were copied.
const LISTS: u32 = 2;

/// A second of a server, with what its clock may be late.
const SECOND: Duration = Duration::from_millis(1100);

pub(super) async fn import(matches: &ArgMatches, from: Servers) -> Result<ExitCode, Failure> {
    let from = Cache::source(from).await?;
    let to = Cache::target(Servers::from_args(matches)?).await?;
    if from.name() == to.name() {
        return Err(Failure::Usage(format!("--from and --server are the same cache ({})", to.name())));
    }
    let rate = rate_of(matches);
    let as_json = json::is_enabled(matches);
    let path = matches.get_one::<PathBuf>("state").map_or(Path::new(""), PathBuf::as_path);
    let job = ImportJob { from: from.name(), to: to.name(), prefix: prefix_of(matches).to_owned() };
    let mut checkpoint = Checkpoint::open(path, job)?;
    if checkpoint.is_resumed() && !as_json {
        say(&format!("continuing the import that {} describes\n", path.display()));
    }
    let mut progress = Progress::new(as_json);
    let mut evictions = Evictions::watch(&to).await;
    let ended = tokio::select! {
        ended = copy(&from, &to, rate, &mut checkpoint, &mut progress, &mut evictions) => Some(ended),
        _ = tokio::signal::ctrl_c() => None,
    };
    progress.end();
    let go_on = "run the same command again to continue";
    match ended {
        Some(Ok(())) => {
            let reached = checkpoint.remove();
            evictions.finish().await;
            Ok(report(&reached.tally, as_json, reached.is_whole))
        }
        Some(Err(why)) => {
            checkpoint.save()?;
            Err(Failure::Failed(format!("{why}; {go_on}")))
        }
        None => {
            checkpoint.save()?;
            outcome::complain(&format!("stopped: {}; {go_on}", checkpoint.reached.tally.line()));
            Ok(ExitCode::from(INTERRUPTED))
        }
    }
}

/// Copies all that is not copied yet.
async fn copy(
    from: &Cache,
    to: &Cache,
    rate: u32,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
    evictions: &mut Evictions<'_>,
) -> Result<(), String> {
    while checkpoint.reached.lists_done < LISTS {
        let mut retry = Retry::default();
        while checkpoint.reached.listed.is_none() {
            progress.begin(0);
            if let Err(trouble) = list(from, checkpoint, progress).await {
                retry.wait(trouble).await?;
            }
        }
        progress.begin(checkpoint.reached.done);
        copy_listed(from, to, Pace::new(rate), checkpoint, progress, evictions).await?;
        checkpoint.reached.lists_done += 1;
        checkpoint.reached.listed = None;
    }
    Ok(())
}

/// Writes the list of the keys that are to be copied.
async fn list(from: &Cache, checkpoint: &mut Checkpoint, progress: &mut Progress) -> Result<(), Trouble> {
    let (prefix, before) = (checkpoint.reached.prefix().to_owned(), checkpoint.reached.marks.clone());
    // What was stored until now is then from an earlier second.
    tokio::time::sleep(SECOND).await;
    let mut marks = Vec::new();
    for origin in 0..from.origin_count() {
        marks.push(Mark { second: from.time(origin).await?, cas: 0 });
    }
    let mut keys = checkpoint.write_list()?;
    let mut listing = from.list().await;
    while let Some(entry) = listing.next().await? {
        marks[entry.origin].see(&entry.listed);
        let is_new = before.get(entry.origin).is_none_or(|mark| mark.is_before(&entry.listed));
        if is_new && entry.listed.key.starts_with(prefix.as_bytes()) {
            keys.add(&entry)?;
            progress.show(keys.count, None);
        }
    }
    checkpoint.reached.is_whole &= listing.is_whole();
    Ok(checkpoint.finish_list(keys, marks)?)
}

async fn copy_listed(
    from: &Cache,
    to: &Cache,
    mut pace: Pace,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
    evictions: &mut Evictions<'_>,
) -> Result<(), String> {
    let duplicates = match checkpoint.reached.lists_done {
        0 => Duplicates::find(from, checkpoint.read_whole_list()?, checkpoint.reached.listed.unwrap_or_default())?,
        // A later list has only new items. Other servers may hold older ones with the same keys.
        _ => Duplicates::Any,
    };
    let (mut list, mut saved) = (checkpoint.read_list()?, Instant::now());
    let (mut source, mut target) = (SourceReader::new(from, duplicates), Peer::new(to, 0));
    while let Some((keys, bytes)) = list.batch()? {
        pace.wait(keys.len(), bytes).await;
        let mut tally = checkpoint.reached.tally.clone();
        let items = source.read(&keys, &mut tally).await?;
        target.add(items, &mut tally).await?;
        checkpoint.reached.add(&keys);
        checkpoint.reached.tally = tally;
        if saved.elapsed() >= SAVE_EVERY {
            checkpoint.save()?;
            saved = Instant::now();
        }
        evictions.check(progress).await;
        progress.show(checkpoint.reached.done, checkpoint.reached.listed);
    }
    Ok(())
}
