//! Buffers that all sockets of a ring share: the kernel takes one whenever something arrives.
//!
//! A buffer is the kernel's until a completion names it, and the ring's from then on until it is given back.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::io;
use std::ptr::NonNull;

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

/// How many there are: as many sockets can have something waiting at a time. A power of two.
pub(crate) const BUFFERS: u16 = 128;

/// What one takes: several pipelined requests, and an item of the usual size at once. Memory is taken as it is used.
const BUFFER_BYTES: usize = 16 * 1024;

/// From one buffer to the next: at a power of two the beginnings of all, which are used most, would share a few lines of the
/// processor's cache.
const STRIDE_BYTES: usize = BUFFER_BYTES + 17 * 64;

/// The only group of buffers of a ring.
pub(crate) const GROUP: u16 = 0;

/// What has arrived in one buffer, and is not read yet.
#[derive(Debug)]
pub(crate) struct FilledBuffer {
    buffer: u16,
    start: usize,
    end: usize,
}

impl FilledBuffer {
    pub(crate) fn len(&self) -> usize {
        self.end - self.start
    }
}

/// See the top of the file.
pub(crate) struct BufferRing {
    entries: NonNull<BufRingEntry>,
    memory: NonNull<u8>,
    tail: u16,
}

impl BufferRing {
    pub(crate) fn register(submitter: &Submitter<'_>) -> io::Result<Self> {
        let [entries, memory] = Self::layouts().map(|layout| {
            // SAFETY: the layout is not empty.
            NonNull::new(unsafe { alloc_zeroed(layout) }).unwrap_or_else(|| handle_alloc_error(layout))
        });
        let mut buffers = Self { entries: entries.cast(), memory, tail: 0 };
        // SAFETY: the entries are as many, begin at a page, and live as long as the ring, which is dropped before them.
        unsafe { submitter.register_buf_ring_with_flags(entries.as_ptr() as u64, BUFFERS, GROUP, 0)? };
        (0..BUFFERS).for_each(|buffer| buffers.provide(buffer));
        buffers.publish();
        Ok(buffers)
    }

    /// Whole pages: the kernel refuses entries that begin elsewhere, and pins the page that they are on.
    fn layouts() -> [Layout; 2] {
        let page_bytes = page_bytes();
        [usize::from(BUFFERS) * size_of::<BufRingEntry>(), usize::from(BUFFERS) * STRIDE_BYTES].map(|bytes| {
            Layout::from_size_align(bytes, page_bytes).expect("a page size is a power of two").pad_to_align()
        })
    }

    /// The kernel has put so many bytes into this buffer.
    pub(crate) fn filled(&self, buffer: u16, bytes: usize) -> FilledBuffer {
        assert!(buffer < BUFFERS && bytes <= BUFFER_BYTES, "the kernel names a buffer that it was given");
        FilledBuffer { buffer, start: 0, end: bytes }
    }

    /// What is left of a piece.
    pub(crate) fn bytes(&self, filled: &FilledBuffer) -> &[u8] {
        // SAFETY: it lies within its buffer, which the kernel has filled up to there and leaves alone until it is given back.
        unsafe {
            let at = self.memory.as_ptr().add(usize::from(filled.buffer) * STRIDE_BYTES + filled.start);
            std::slice::from_raw_parts(at, filled.len())
        }
    }

    /// Copies as much as fits, and forgets it.
    pub(crate) fn take(&self, filled: &mut FilledBuffer, into: &mut [u8]) -> usize {
        let count = filled.len().min(into.len());
        into[..count].copy_from_slice(&self.bytes(filled)[..count]);
        filled.start += count;
        count
    }

    /// The kernel may use the buffer again, once this was published.
    pub(crate) fn recycle(&mut self, filled: FilledBuffer) {
        self.provide(filled.buffer);
    }

    fn provide(&mut self, buffer: u16) {
        // SAFETY: there are as many entries, and the kernel does not read this one before it is published.
        let entry = unsafe { self.entries.add(usize::from(self.tail % BUFFERS)).as_mut() };
        entry.set_addr(self.memory.as_ptr() as u64 + u64::from(buffer) * STRIDE_BYTES as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
    }

    /// Tells the kernel of all that was given back.
    pub(crate) fn publish(&self) {
        // SAFETY: the entries are registered, and all before the tail are filled in.
        unsafe { BufRingEntry::publish_tail(self.entries.as_ptr(), self.tail) };
    }
}

impl Drop for BufferRing {
    fn drop(&mut self) {
        for (at, layout) in [self.entries.cast(), self.memory].into_iter().zip(Self::layouts()) {
            // SAFETY: it was allocated so.
            unsafe { dealloc(at.as_ptr(), layout) };
        }
    }
}

/// Arm and POWER kernels may have pages of 16 or 64 KiB.
fn page_bytes() -> usize {
    // SAFETY: `sysconf` has no preconditions.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux always reports its page size")
}
