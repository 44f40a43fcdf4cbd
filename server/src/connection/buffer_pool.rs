//! Buffers that the connections of a thread use in turn. The last one used stays in the processor's cache, and an idle
//! connection has none.
//!
//! Must not know its content.

use std::cell::{Cell, RefCell};
use std::fmt;

use bytes::BytesMut;

/// Memory that can be used again.
pub(super) trait PooledBuffer: Default {
    fn capacity(&self) -> usize;
    /// Forgets what is in it.
    fn clear(&mut self);
}

impl PooledBuffer for BytesMut {
    fn capacity(&self) -> usize {
        self.capacity()
    }

    fn clear(&mut self) {
        self.clear();
    }
}

/// Buffers that are kept: as many as connections that are answered together.
const BUFFERS_MAX: usize = 32;

/// See the top of the file.
pub(super) struct BufferPool<B> {
    buffers: RefCell<Vec<B>>,
    /// Of all of them.
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl<B> fmt::Debug for BufferPool<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpareBuffers").field("bytes_max", &self.bytes_max).finish_non_exhaustive()
    }
}

impl<B: PooledBuffer> BufferPool<B> {
    /// None yet; no more than `bytes_max` will be kept.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { buffers: RefCell::default(), bytes: Cell::new(0), bytes_max }
    }

    /// Takes one; a buffer without memory if others have them all.
    #[inline]
    pub(super) fn take(&self) -> B {
        let buffer = self.buffers.borrow_mut().pop().unwrap_or_default();
        self.bytes.set(self.bytes.get() - buffer.capacity());
        buffer
    }

    /// Gives one back, with nothing of worth in it.
    #[inline]
    pub(super) fn put(&self, mut buffer: B) {
        let (mut buffers, bytes) = (self.buffers.borrow_mut(), self.bytes.get() + buffer.capacity());
        if bytes <= self.bytes_max && buffers.len() < BUFFERS_MAX {
            buffer.clear();
            buffers.push(buffer);
            self.bytes.set(bytes);
        }
    }
}
