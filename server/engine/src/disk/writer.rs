//! Writes a disk's pending values with their footers, and handles write failures.
//!
//! Each write adds one block to its segment's [`FooterChain`]. Values are not synced: checksums detect what a power
//! failure lost.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use memring_cluster::now::{Mono, Now};
use memring_store::disk::footer::{END_BYTES, FooterChain, FooterRead, SegmentLabel};
use memring_store::disk::{DiskTier, Stub};

use super::file::DiskFile;
use super::header::{FileIdentity, RunRecord};
use crate::state::Shared;

/// The delay before a disk that failed a write is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The delay before a file tries to grow again after its file system was full.
const GROW_AFTER: Duration = Duration::from_secs(60);

/// The size of the first read of a footer. It covers the entire footer if values have 100 KB.
const FOOTER_READ_BYTES: usize = 64 << 10;

/// The only writer of a disk's file.
pub struct DiskWriter {
    pub(super) shared: Arc<Shared>,
    pub(super) tier: Arc<DiskTier>,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) identity: FileIdentity,
    /// The footer state of each segment written by this run, by segment number.
    pub(super) chains: BTreeMap<u64, FooterChain>,
    /// Whether the node may have run without the file since it was closed.
    pub(super) is_outdated: bool,
    /// The id of the snapshot that this run has written, or 0.
    pub(super) snapshot: u64,
    /// When to retry, while writes are failing.
    retry_at: Option<Mono>,
    /// When to use all regions again, after the file system was full.
    grow_at: Option<Mono>,
    /// The first region that the file system had no space for, until the file has grown into it.
    full_from: Option<u32>,
}

/// The contents of a footer, as far as it could be read.
#[derive(Default)]
pub(super) struct Footer {
    pub(super) label: SegmentLabel,
    pub(super) stubs: Vec<Stub>,
    pub(super) is_damaged: bool,
}

impl DiskWriter {
    /// Creates a writer. The disk accepts no value before [`DiskWriter::open`].
    pub fn new(shared: Arc<Shared>, tier: Arc<DiskTier>, file: Arc<dyn DiskFile>) -> Self {
        let identity = FileIdentity::new(shared.settings(), tier.config().segment_bytes);
        Self {
            shared,
            tier,
            file,
            identity,
            chains: BTreeMap::new(),
            is_outdated: false,
            snapshot: 0,
            retry_at: None,
            grow_at: None,
            full_from: None,
        }
    }

    /// Writes all pending values. Returns false if the disk is failing.
    pub(super) fn flush(&mut self, now: Now) -> bool {
        // The file system was full a while ago. Allow all regions again, to find out whether it has space now.
        if self.grow_at.take_if(|at| *at <= now.mono).is_some() {
            self.tier.allow_all_regions();
        }
        if self.retry_at.is_some_and(|at| at <= now.mono) {
            self.begin_run(now.mono);
        }

        let pending = self.tier.pending();
        for stubs in pending.chunk_by(|one, next| one.at.addr.segment() == next.at.addr.segment()) {
            if let Err(error) = self.write_values(now, stubs) {
                self.fail(now.mono, &error);
                // Moving without a value evicts the item.
                for stub in stubs {
                    self.shared.store.disk_values().move_value(now.cluster, stub, None);
                }
            }
            self.tier.complete(stubs);
        }

        self.retry_at.is_none()
    }

    /// Durably marks the file as in use in its header. Returns false if that write fails.
    pub(super) fn begin_run(&mut self, now: Mono) -> bool {
        if let Err(error) = self.write_header(&RunRecord::NONE).and_then(|()| self.file.sync()) {
            self.fail(now, &error);
            return false;
        }

        let was_failing = self.retry_at.take().is_some();
        if was_failing {
            self.tier.on_writable();
            tracing::info!("{} takes values again", self.file.name());
        }
        true
    }

    pub(super) fn write_header(&self, record: &RunRecord) -> io::Result<()> {
        let too_many = || io::Error::other("too many prefix flushes are delayed, so no value is kept");
        self.write(0, &[&self.identity.encode_header(record).ok_or_else(too_many)?])
    }

    /// Writes contiguous values of one segment, and then their stubs.
    fn write_values(&mut self, now: Now, stubs: &[Stub]) -> io::Result<()> {
        let first = stubs[0].at.addr;
        let number = first.segment();
        let segment = self.tier.segment(number).expect("a segment is written before it goes");
        let region = segment.region;

        let offset = self.tier.config().start_of(region) + u64::from(first.offset());
        let trailers: Vec<_> = stubs.iter().map(|stub| stub.read().trailer(&stub.item.value)).collect();
        let parts: Vec<_> =
            stubs.iter().zip(&trailers).flat_map(|(stub, trailer)| [&stub.item.value[..], trailer]).collect();

        let chain = self.chains.get(&number).copied().unwrap_or(self.new_chain(region));
        let label = SegmentLabel { segment: number, closed_by: 0, promoted: segment.stream.promoted };
        let written = self.write(offset, &parts).and_then(|()| self.write_block(region, chain, label, stubs));
        if written.as_ref().is_err_and(is_out_of_space) {
            self.stop_growing(now, number, region);
        }
        self.chains.insert(number, written?);

        let has_grown = self.grow_at.is_none() && self.full_from.is_some_and(|from| from <= region);
        if has_grown {
            self.full_from = None;
            self.tier.on_file_grown();
        }
        Ok(())
    }

    /// Closes a segment for which the file system has no space, and uses only lower regions for a while. Regions are
    /// used in ascending order, so the file system has already allocated those.
    fn stop_growing(&mut self, now: Now, segment: u64, region: u32) {
        let first_excluded = self.tier.on_out_of_space(segment, region);
        self.full_from = Some(first_excluded);
        self.grow_at = Some(now.mono.after(GROW_AFTER));
    }

    pub(super) fn new_chain(&self, region: u32) -> FooterChain {
        FooterChain::new(self.identity.seed(region))
    }

    /// Adds a block to a region's footer, and returns the chain that includes it.
    pub(super) fn write_block(
        &self,
        region: u32,
        mut chain: FooterChain,
        label: SegmentLabel,
        stubs: &[Stub],
    ) -> io::Result<FooterChain> {
        let block = chain.write(label, stubs);
        self.write(self.offset_from_end(region, chain.blocks_len() + END_BYTES), &[&block])?;
        Ok(chain)
    }

    /// Marks a region as empty for the next run. A failure is harmless: the next run does not trust the old footer.
    pub(super) fn erase_footer(&self, region: u32) {
        let _ = self.write(self.offset_from_end(region, END_BYTES), &[&[0; END_BYTES]]);
    }

    pub(super) fn read_footer(&self, region: u32) -> Footer {
        let mut footer = Footer::default();
        let mut chain = self.new_chain(region);
        // The last bytes of the region, as far as they have been read.
        let mut last = Vec::new();
        let segment_bytes = self.tier.config().segment_bytes;

        loop {
            match chain.read(self.tier.number(), &last) {
                FooterRead::Block(label, stubs) => {
                    footer.label = label;
                    footer.stubs.extend(stubs);
                }
                FooterRead::Needs(len) if len <= segment_bytes => {
                    // Read ahead, and four times as much each time, so that a long footer takes few reads.
                    let len = (len + END_BYTES).max(4 * last.len()).max(FOOTER_READ_BYTES).min(segment_bytes);
                    let Ok(more) = self.read(self.offset_from_end(region, len), len) else { break };
                    last = more;
                }
                FooterRead::Needs(_) | FooterRead::Damaged => break,
                FooterRead::End => return footer,
            }
        }

        Footer { is_damaged: true, ..footer }
    }

    /// Returns the file offset of the last `len` bytes of a region.
    pub(super) fn offset_from_end(&self, region: u32, len: usize) -> u64 {
        self.tier.config().start_of(region + 1) - len as u64
    }

    pub(super) fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len);
        if let Err(error) = self.file.read(offset, len, &mut bytes) {
            self.tier.count_failed_read();
            return Err(error);
        }
        Ok(bytes)
    }

    pub(super) fn write(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.file.write(offset, parts)?;
        self.tier.count_written(parts.iter().map(|part| part.len() as u64).sum());
        Ok(())
    }

    /// Stops admitting values until a retry succeeds.
    fn fail(&mut self, now: Mono, error: &io::Error) {
        let was_failing = self.retry_at.is_some();
        self.retry_at = Some(now.after(RETRY_AFTER));
        if !was_failing {
            tracing::warn!(
                "cannot write to {}: {error}; values that do not fit in memory are evicted",
                self.file.name()
            );
        }

        self.tier.on_write_failed();
    }
}

fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
