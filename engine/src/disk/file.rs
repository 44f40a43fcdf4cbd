//! The file interface that the engine needs, and the verified read of one value.

use std::io;

use crate::buffer_pool;
use crate::store::{DiskRead, DiskTier, LoadOutcome};

/// A file of a fixed length. What was never written reads as zeros.
pub trait DiskFile: Send + Sync {
    /// The file's name, for log messages.
    fn name(&self) -> &str;

    /// Reads `len` bytes at `offset` into an empty buffer with enough capacity.
    fn read(&self, offset: u64, len: usize, into: &mut Vec<u8>) -> io::Result<()>;

    /// Writes the parts contiguously, starting at `offset`.
    fn write(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()>;

    /// Blocks until the written data would survive a power failure.
    fn sync(&self) -> io::Result<()>;
}

/// Reads a value and verifies its checksum.
pub fn read(tier: &DiskTier, file: &dyn DiskFile, read: DiskRead) -> LoadOutcome {
    let addr = read.at.addr;
    let Some(segment) = tier.lock().space.segment(addr.segment()) else { return LoadOutcome::Lost };
    let Some(mut bytes) = buffer_pool::buffer(read.at.len()) else { return LoadOutcome::TimedOut };

    let offset = tier.config.start_of(segment.region) + u64::from(addr.offset());
    let is_intact = file.read(offset, read.at.len(), &mut bytes).map(|()| read.verify(&bytes));

    let mut state = tier.lock();
    state.stats.reads += 1;
    state.stats.read_bytes += read.at.len() as u64;

    let reason = match is_intact {
        Ok(true) => {
            bytes.truncate(read.value_len());
            return LoadOutcome::Value(buffer_pool::share(bytes));
        }
        // The segment was freed and its region reused during the read.
        Ok(false) if state.space.segment(addr.segment()).is_none() => return LoadOutcome::Lost,
        Ok(false) => {
            state.stats.damaged += 1;
            "wrong checksum".to_owned()
        }
        Err(error) => {
            state.stats.failed_reads += 1;
            error.to_string()
        }
    };
    drop(state);

    tracing::warn!("cannot read a value from {}: {reason}; it is a miss", file.name());
    LoadOutcome::Lost
}
