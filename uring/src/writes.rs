//! Bytes on their way to the kernel, which must stay where they are until it has taken them.
//!
//! The writes of one turn lie behind each other, and mostly leave together: the next turn uses the same memory, which is in the
//! processor's cache. A client that does not read keeps one block. Must not know whose bytes they are.

/// Memory for the writes of a turn.
const BLOCK_BYTES: usize = 128 * 1024;

/// Blocks that a thread may have: what clients that do not read can cost is 8 MiB.
const BLOCKS_MAX: usize = 64;

/// Where a write's bytes are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteSlice {
    block: u32,
    start: u32,
    len: u32,
}

#[derive(Debug)]
struct WriteBlock {
    /// Never more than its capacity, so that it never moves.
    bytes: Vec<u8>,
    /// Writes that the kernel has not taken.
    in_flight: usize,
}

/// See the top of the file.
#[derive(Debug, Default)]
pub(crate) struct WriteArena {
    blocks: Vec<WriteBlock>,
    /// Where the next write goes, if it fits.
    current: usize,
}

impl WriteArena {
    /// Copies the bytes of a write; `None` if there is no room, or they are too many for that.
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

    /// The bytes of a write.
    pub(crate) fn bytes(&self, slice: WriteSlice) -> &[u8] {
        &self.blocks[slice.block as usize].bytes[slice.start as usize..][..slice.len as usize]
    }

    /// The kernel has taken them, or never will.
    pub(crate) fn release(&mut self, slice: WriteSlice) {
        let block = &mut self.blocks[slice.block as usize];
        block.in_flight -= 1;
        if block.in_flight == 0 {
            block.bytes.clear();
        }
    }
}
