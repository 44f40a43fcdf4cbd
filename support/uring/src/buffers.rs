//! The provided buffers that all sockets of a ring share. The kernel picks one whenever data arrives.
//!
//! A buffer belongs to the kernel until a completion names it, and to the ring from then until it is recycled.
//!
//! The kernel uses its buffers in turn, so even one socket makes all of them resident. It therefore starts with a few,
//! and gets another one whenever it has run out.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::io;
use std::ptr::NonNull;

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

/// The most buffers, and so the most sockets that can have unread data in them. It must be a power of two.
pub(crate) const BUFFERS: u16 = 128;

/// The number of buffers that the kernel has at first: enough for a few clients and peers.
pub(crate) const INITIAL_BUFFERS: u16 = 8;

/// The size of a buffer: enough for several pipelined requests, or an item of the usual size. Pages are touched only
/// when used.
const BUFFER_BYTES: usize = 16 * 1024;

/// The distance between buffers. With a power of two their first bytes, which are used most, would compete for a few
/// cache sets.
const STRIDE_BYTES: usize = BUFFER_BYTES + 17 * 64;

/// The only group of buffers of a ring.
pub(crate) const GROUP: u16 = 0;

/// The unread bytes in one buffer.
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

    /// Whether the kernel has used the entire buffer, so that the socket probably holds more.
    pub(crate) fn is_full(&self) -> bool {
        self.end == BUFFER_BYTES
    }
}

/// The memory of the provided buffers, and the ring through which the kernel gets them.
pub(crate) struct BufferRing {
    entries: NonNull<BufRingEntry>,
    memory: NonNull<u8>,
    tail: u16,
    /// The buffers from this number on have never been provided, so their pages are untouched.
    in_use: u16,
}

impl BufferRing {
    pub(crate) fn register(submitter: &Submitter<'_>) -> io::Result<Self> {
        let [entries, memory] = Self::layouts().map(|layout| {
            // SAFETY: the layout is not empty.
            NonNull::new(unsafe { alloc_zeroed(layout) }).unwrap_or_else(|| handle_alloc_error(layout))
        });
        let mut buffers = Self { entries: entries.cast(), memory, tail: 0, in_use: 0 };
        // SAFETY: there are `BUFFERS` page-aligned entries, and they outlive the ring, which is dropped first.
        unsafe { submitter.register_buf_ring_with_flags(entries.as_ptr() as u64, BUFFERS, GROUP, 0)? };
        (0..INITIAL_BUFFERS).for_each(|_| buffers.grow());
        buffers.publish();
        Ok(buffers)
    }

    /// Returns the layouts of the entries and the buffers. They are page-aligned, because the kernel refuses other
    /// entries and pins their page.
    fn layouts() -> [Layout; 2] {
        let page_bytes = page_bytes();
        [usize::from(BUFFERS) * size_of::<BufRingEntry>(), usize::from(BUFFERS) * STRIDE_BYTES].map(|bytes| {
            Layout::from_size_align(bytes, page_bytes).expect("a page size is a power of two").pad_to_align()
        })
    }

    /// Takes ownership of a buffer into which the kernel has received `bytes`.
    pub(crate) fn filled(&self, buffer: u16, bytes: usize) -> FilledBuffer {
        assert!(buffer < BUFFERS && bytes <= BUFFER_BYTES, "the kernel names a buffer that it was given");
        FilledBuffer { buffer, start: 0, end: bytes }
    }

    pub(crate) fn bytes(&self, filled: &FilledBuffer) -> &[u8] {
        // SAFETY: it lies within its buffer, which the kernel has filled up to there and leaves alone until it is given back.
        unsafe {
            let at = self.memory.as_ptr().add(usize::from(filled.buffer) * STRIDE_BYTES + filled.start);
            std::slice::from_raw_parts(at, filled.len())
        }
    }

    /// Copies and consumes as many unread bytes as fit into `into`.
    pub(crate) fn take(&self, filled: &mut FilledBuffer, into: &mut [u8]) -> usize {
        let count = filled.len().min(into.len());
        into[..count].copy_from_slice(&self.bytes(filled)[..count]);
        filled.start += count;
        count
    }

    /// Returns a buffer, which the kernel may use after the next [`Self::publish`].
    pub(crate) fn recycle(&mut self, filled: FilledBuffer) {
        self.provide(filled.buffer);
    }

    /// Adds a buffer unless all are in use. The kernel may use it after the next [`Self::publish`].
    #[cold]
    pub(crate) fn grow(&mut self) {
        if self.in_use < BUFFERS {
            self.provide(self.in_use);
            self.in_use += 1;
        }
    }

    fn provide(&mut self, buffer: u16) {
        // SAFETY: the index is below `BUFFERS`, and the kernel does not read this entry before it is published.
        let entry = unsafe { self.entries.add(usize::from(self.tail % BUFFERS)).as_mut() };
        entry.set_addr(self.memory.as_ptr() as u64 + u64::from(buffer) * STRIDE_BYTES as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
    }

    /// Makes all recycled buffers available to the kernel.
    pub(crate) fn publish(&self) {
        // SAFETY: the entries are registered, and all before the tail are filled in.
        unsafe { BufRingEntry::publish_tail(self.entries.as_ptr(), self.tail) };
    }
}

impl Drop for BufferRing {
    fn drop(&mut self) {
        for (at, layout) in [self.entries.cast(), self.memory].into_iter().zip(Self::layouts()) {
            // SAFETY: it was allocated with this layout.
            unsafe { dealloc(at.as_ptr(), layout) };
        }
    }
}

/// Arm and POWER kernels may have pages of 16 or 64 KiB.
fn page_bytes() -> usize {
    // SAFETY: `sysconf` has no preconditions.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux always reports its page size")
}
