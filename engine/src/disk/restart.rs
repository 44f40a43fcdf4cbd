//! Keeps the values on a disk across a restart.
//!
//! The file consists of *slots*, each with one *segment* of values and a *footer* that lists their keys and metadata
//! (*stubs*). A *run* is one lifetime of the process. A planned stop rewrites each footer with only the live items.
//!
//! A node that was alone also records the stop in the header (`closed`), and its next run trusts the footers, because
//! no key can have changed meanwhile. In all other cases the values are *unverified*: one is used only if recovery
//! receives exactly its version from another replica, or if the member's snapshot lists it.

use std::io;
use std::time::Duration;

use memring_protocol::key::{PARTITIONS, Partition};

use super::header::{self, CleanShutdown};
use super::writer::DiskWriter;
use crate::now::Now;
use crate::store::disk::WriteStream;
use crate::store::disk::footer::{END_BYTES, SegmentLabel, decode_label};

/// What the scan of a disk's file found at startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskScan {
    /// The number of values that may be usable.
    pub count: usize,
    /// Whether they can be used without confirmation from another replica.
    pub is_trusted: bool,
    /// The number of segments that were lost, fully or in part.
    pub damaged: u64,
    /// Whether the file is marked as cleanly closed and could not be marked as in use. The node must not serve then: a
    /// later run would trust the file, and return values that this run has overwritten.
    pub stays_closed: bool,
    /// The id that the last run passed to [`DiskWriter::record_snapshot`], or 0.
    pub snapshot: u64,
}

impl DiskWriter {
    /// Reads the footers back, before the node has a ring. `keep_going` receives the completed and the total steps. If
    /// it returns false, the result is `None` and the file stays valid for the next run.
    pub fn open(&mut self, now: Now, keep_going: impl FnMut(u64, u64) -> bool) -> Option<DiskScan> {
        let (closed, snapshot) = self.read_header(now);
        if !self.begin_run(now) && closed.is_some() {
            return Some(DiskScan { stays_closed: true, ..DiskScan::default() });
        }
        let scan = self.read_footers(now, closed, keep_going);
        if scan.is_none() {
            // If that fails, the next run starts empty.
            let _ = self.write(0, &[&self.identity.encode_header(closed, snapshot)]);
        }
        scan.map(|scan| DiskScan { snapshot, ..scan })
    }

    fn read_footers(
        &self,
        now: Now,
        closed: Option<CleanShutdown>,
        mut keep_going: impl FnMut(u64, u64) -> bool,
    ) -> Option<DiskScan> {
        let (store, slots) = (&self.shared.store, self.tier.config.segments);
        let mut scan = DiskScan { is_trusted: closed.is_some(), ..DiskScan::default() };
        let mut used = Vec::new();
        for slot in 0..slots {
            // The first half of the progress is finding the used slots, and the second half reading their footers.
            keep_going(slot.into(), 2 * u64::from(slots)).then_some(())?;
            let end = self.read(self.offset_from_end(slot, END_BYTES), END_BYTES).ok();
            used.extend(end.filter(|end| *end != [0; END_BYTES]).map(|end| (decode_label(&end).segment, slot)));
        }
        // If memory is too small, keep the newest values. Trusted stubs evict earlier ones, so they load oldest first.
        // Unverified values stop at a limit, so they load newest first.
        used.sort_unstable();
        match closed {
            Some(closed) => self.shared.restore_flush(closed.flush),
            None => used.reverse(),
        }
        for (done, &(_, slot)) in (0..).zip(&used) {
            keep_going(u64::from(slots) + done * u64::from(slots) / used.len() as u64, 2 * u64::from(slots))
                .then_some(())?;
            let mut footer = self.read_footer(slot);
            scan.damaged += u64::from(footer.is_damaged);
            let SegmentLabel { segment, closed_by, promoted } = footer.label;
            // After a recorded stop, only the footers that this stop rewrote are free of outdated items.
            footer.stubs.truncate(match closed {
                Some(closed) if closed.run == closed_by => usize::MAX,
                Some(_) => 0,
                None => store.unverified_max(&self.tier) - scan.count,
            });
            let stream = footer.stubs.first().map(|stub| WriteStream { pool: store.pool_of(&stub.key), promoted });
            let now_s = now.cluster.seconds() as u32;
            if !stream.is_some_and(|stream| self.tier.lock().space.inherit(segment, slot, stream, now_s)) {
                self.erase_footer(slot);
                continue;
            }
            scan.count += footer.stubs.len();
            match closed {
                Some(_) => self.shared.restore_stubs(now.cluster, footer.stubs),
                None => store.add_unverified(&footer.stubs),
            }
        }
        store.sort_unverified();
        self.tier.lock().stats.damaged += scan.damaged;
        self.tier.lock().space.use_slots(slots);
        Some(scan)
    }

    /// Returns the last run's shutdown record if its footers can be trusted, and the id of its snapshot.
    fn read_header(&self, now: Now) -> (Option<CleanShutdown>, u64) {
        let Ok(header) = self.read(0, header::BYTES) else { return (None, 0) };
        let is_old = |closed: CleanShutdown| {
            let age = Duration::from_millis(now.cluster.0.abs_diff(closed.at.0));
            self.shared.settings().remove_after.is_some_and(|age_max| age > age_max)
        };
        let reason = match self.identity.decode_header(&header) {
            Ok((Some(closed), _)) if is_old(closed) => "it is older than --remove-after",
            Ok(read) => return read,
            Err(reason) => reason,
        };
        tracing::warn!("not trusting {}: {reason}", self.file.name());
        (None, 0)
    }

    /// Records, at a planned stop, which snapshot this run wrote beside the file. Any later run erases the record.
    pub fn record_snapshot(&self, snapshot: u64) -> io::Result<()> {
        self.write(0, &[&self.identity.encode_header(None, snapshot)])
    }

    /// Writes the values that are only in memory, at a planned stop after all changes have ceased. `keep_going`
    /// receives the completed and the total steps, and returns false to stop.
    pub fn write_out(&mut self, now: Now, mut keep_going: impl FnMut(u64, u64) -> bool) {
        for partition in Partition::all().take_while(|at| keep_going(at.index() as u64, PARTITIONS.into())) {
            self.shared.store.write_out(now.cluster, &self.tier, partition);
            if self.tier.lock().has_work() {
                self.work(now);
            }
        }
    }

    /// Rewrites the footers, newest first, as the last step of a planned stop. Returns how many segments were skipped
    /// because `keep_going` returned false.
    pub fn close(mut self, now: Now, mut keep_going: impl FnMut(u64, u64) -> bool) -> io::Result<usize> {
        self.flush(now);
        // A node that has handed off its partitions, or has not recovered them yet, will need values that are not in
        // its store.
        if self.shared.topology().me().is_none() || !self.shared.is_synced() {
            return Ok(0);
        }
        // The run's id must not be 0, which means "not closed". Times are saved by the wall clock, with which the next
        // run begins. `ahead` is that clock's offset from cluster time.
        let (run, ahead) = (self.shared.settings().seed | 1, self.shared.wall_ahead());
        if self.shared.is_only_member() {
            let closed = CleanShutdown { run, at: ahead.to_wall(now.cluster), flush: self.shared.flush_state() };
            self.write(0, &[&self.identity.encode_header(Some(closed), 0)])?;
        }
        let mut numbers = self.tier.lock().space.numbers();
        let all = numbers.len() as u64;
        while keep_going(all - numbers.len() as u64, all)
            && let Some(number) = numbers.pop()
        {
            let segment = self.tier.lock().space.segment(number).expect("only the writer removes segments");
            let written = self.read_footer(segment.slot).stubs;
            let own = written.iter().filter(|stub| stub.at.addr.segment() == number);
            let mut stubs: Vec<_> = own.filter_map(|stub| self.shared.store.current_stub(now.cluster, stub)).collect();
            stubs.iter_mut().for_each(|stub| stub.item.expiry = stub.item.expiry.on_wall(ahead));
            if stubs.is_empty() {
                self.erase_footer(segment.slot);
            } else {
                let label = SegmentLabel { segment: number, closed_by: run, promoted: segment.stream.promoted };
                self.write_block(segment.slot, self.new_chain(segment.slot), label, &stubs)?;
            }
        }
        Ok(numbers.len())
    }
}
