//! An arena for written bytes, which must stay in place until the kernel has sent them.
//!
//! The writes of one loop iteration are adjacent and mostly complete together, so the next iteration reuses memory that
//! is in the CPU cache. A client that does not read pins one block.

/// The size of a block, which holds the writes of one loop iteration.
const BLOCK_BYTES: usize = 128 * 1024;

/// The most blocks of one thread. Clients that do not read can pin 8 MiB.
const BLOCKS_MAX: usize = 64;

#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteSlice {
    block: u32,
    start: u32,
    len: u32,
}

#[derive(Debug)]
struct WriteBlock {
    /// Never grows beyond its capacity, so that it never moves.
    bytes: Vec<u8>,
    /// The number of writes in this block that have not completed.
    in_flight: usize,
}

/// The copies of the writes in flight.
#[derive(Debug, Default)]
pub(crate) struct WriteArena {
    blocks: Vec<WriteBlock>,
    /// Where the next write goes, if it fits.
    current: usize,
}

impl WriteArena {
    /// Copies the bytes of a write. Returns `None` if the arena is full, or they exceed a block.
    pub(crate) fn allocate(&mut self, bytes: &[u8]) -> Option<WriteSlice> {
        let fits = |block: &WriteBlock| block.bytes.capacity() - block.bytes.len() >= bytes.len();
        if !self.blocks.get(self.current).is_some_and(fits) {
            self.current = match self.blocks.iter().position(fits) {
                Some(found) => found,
                None if self.blocks.len() == BLOCKS_MAX || bytes.len() > BLOCK_BYTES => return None,
                None => {
                    self.blocks.push(WriteBlock { bytes: Vec::with_capacity(BLOCK_BYTES), in_flight: 0 });
                    self.blocks.len() - 1
                }
            };
        }
        let block = &mut self.blocks[self.current];
        let start = block.bytes.len() as u32;
        block.bytes.extend_from_slice(bytes);
        block.in_flight += 1;
        Some(WriteSlice { block: self.current as u32, start, len: bytes.len() as u32 })
    }

    pub(crate) fn bytes(&self, slice: WriteSlice) -> &[u8] {
        &self.blocks[slice.block as usize].bytes[slice.start as usize..][..slice.len as usize]
    }

    /// Releases the bytes of a write that has completed or failed.
    pub(crate) fn release(&mut self, slice: WriteSlice) {
        let block = &mut self.blocks[slice.block as usize];
        block.in_flight -= 1;
        if block.in_flight == 0 {
            block.bytes.clear();
        }
    }
}
