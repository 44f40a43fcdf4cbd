//! The lifecycle of each disk file's writer: it restores the last run's values, writes new ones, and saves them at a
//! planned stop.
//!
//! A file consists of *segments*, each closed by a *footer* that lists its values. A *snapshot* is a separate file with
//! the items that were in memory. The engine's `DiskWriter` knows the format; this module gives it threads and
//! deadlines.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_engine::disk::DiskScan;
use memring_engine::now::Mono;
use parking_lot::Mutex;

use super::{Disk, ValueDisks};
use crate::runtime::clock::Clock;
use crate::runtime::steps::{self, ThreadKind, Work};
use crate::runtime::threads;
use crate::storage::job::{FileJob, JobRunner, RestoreProgress};
use crate::storage::snapshot::SnapshotContent;

/// How long values wait at most to be batched with others. A crash loses the writes of this interval.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// The time for closing the file's segments with their footers, even if `--stop-wait` is over. Without footers, a
/// standalone node loses all its values.
const CLOSING_MIN: Duration = Duration::from_secs(2);

impl ValueDisks {
    /// Restores the values in the files, and starts the writer threads. Returns false if the node must stop instead.
    pub async fn restore(&self, progress: &RestoreProgress, mut runner: JobRunner<'_>) -> Result<bool, String> {
        let no_thread = |error| format!("cannot start a thread: {error}");
        if !runner.restore(progress, self.on_each(Disk::open)).await.map_err(no_thread)? {
            return Ok(false);
        }
        if let Some(disk) = self.disks.iter().find(|disk| disk.stays_closed.load(Ordering::Relaxed)) {
            return Err(format!(
                "cannot mark the disk file {} as in use, so a later start would serve its outdated values; make the file writable \
                 or delete it",
                disk.file.name()
            ));
        }
        for (number, disk) in self.disks.iter().enumerate() {
            let (own, clock) = (Arc::clone(disk), self.clock);
            let writer =
                threads::spawn(format!("disk-{number}-write"), move || own.run_writer(clock)).map_err(no_thread)?;
            disk.tier.on_work(move || writer.thread().unpark());
        }
        Ok(true)
    }

    /// The id of the snapshot that the last run with the first file has written; 0 if none.
    pub fn last_snapshot(&self) -> u64 {
        self.disks.first().map_or(0, |disk| disk.snapshot.load(Ordering::Relaxed))
    }

    /// Closes the files for the next run, within the deadline or until the next stop signal. The values in memory are
    /// written too, unless a snapshot holds them.
    pub async fn save(&self, deadline: Mono, snapshot_content: SnapshotContent, mut runner: JobRunner<'_>) {
        let deadline = deadline.max(self.clock.mono().after(CLOSING_MIN));
        let saved = runner.save(self.on_each(move |disk, job| disk.close(job, deadline, snapshot_content)));
        if tokio::time::timeout(self.clock.until(deadline) + CLOSING_MIN, saved).await.is_err() {
            tracing::error!("a disk for values does not answer; exiting without it");
        }
    }

    /// Returns a job that runs `work` on all disks in parallel.
    fn on_each<F: Fn(&Disk, &FileJob) + Send + Sync>(&self, work: F) -> impl FnOnce(&FileJob) + use<F> {
        let (count, remaining) = (self.disks.len() as u16, Mutex::new(self.disks.clone()));
        move |job| {
            let next = || remaining.lock().pop();
            threads::run_parallel("disk", count, || std::iter::from_fn(next).for_each(|disk| work(&disk, job)));
        }
    }
}

impl Disk {
    fn open(&self, job: &FileJob) {
        let on_progress = |done: u64, total: u64| {
            job.set_progress(done * 100 / total, 100);
            !job.is_cancelled()
        };
        let found = self.writer.lock().as_mut().and_then(|writer| writer.open(job.clock.now(), on_progress));
        let Some(DiskScan { count, is_trusted, stays_closed, snapshot, .. }) = found else { return };
        self.snapshot.store(snapshot, Ordering::Relaxed);
        self.stays_closed.store(stays_closed, Ordering::Relaxed);
        let (name, took) = (self.file.name(), job.elapsed().as_millis());
        if is_trusted {
            tracing::info!("restored {count} values of {name} in {took} ms");
        } else if count > 0 {
            tracing::info!("found {count} values in {name} in {took} ms; those count that other nodes hold too");
        }
    }

    fn run_writer(&self, clock: Clock) {
        steps::measure_thread(ThreadKind::Disk, clock);
        let work = || self.writer.lock().as_mut().map(|writer| writer.work(clock.now()));
        while !self.is_stopping.load(Ordering::Relaxed) && work().is_some() {
            std::thread::park_timeout(WRITE_INTERVAL);
            steps::begin(Work::Other);
        }
    }

    fn close(&self, job: &FileJob, deadline: Mono, snapshot_content: SnapshotContent) {
        let Some(mut writer) = self.writer.lock().take() else { return };
        let (clock, name) = (job.clock, self.file.name());
        // Writing out and closing each get half of the time and of the progress range.
        let on_progress = |from: u64, deadline: Mono| {
            move |done: u64, total: u64| {
                job.set_progress(from + done * 50 / total.max(1), 100);
                !job.is_cancelled() && clock.mono() < deadline
            }
        };
        match snapshot_content {
            SnapshotContent::Nothing => {
                writer.write_out(clock.now(), on_progress(0, clock.mono().after(clock.until(deadline) / 2)))
            }
            SnapshotContent::Items => {}
            SnapshotContent::Copies(snapshot) => {
                if let Err(error) = writer.record_snapshot(snapshot) {
                    tracing::error!("cannot write to {name}: {error}");
                }
            }
        }
        match writer.close(clock.now(), on_progress(50, deadline)) {
            Ok(0) => tracing::info!("closed {name} in {} ms", job.elapsed().as_millis()),
            Ok(left) => tracing::error!("no time to close the {left} oldest segments of {name}; raise --stop-wait"),
            Err(error) => tracing::error!("cannot close {name}: {error}"),
        }
    }
}
