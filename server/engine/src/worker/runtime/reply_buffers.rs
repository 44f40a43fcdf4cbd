//! Sizes the buffers into which the values of several keys are copied for a reply. Large ones come from the thread's
//! [`buffer_pool`], and return to it when the connection drops the reply.

use bytes::{Bytes, BytesMut};
use memring_store::buffer_pool::{self, POOLED_BYTES};

/// The largest buffer that is reserved before a reply's size is known: a hundred values of 16 KB fit.
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// A reply is sent from a larger buffer only if it fills a quarter of it.
const SPARSE_BYTES_MAX: usize = 256 * 1024;

/// Who gets the bytes of a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Readers {
    One,
    /// Each gets a slice.
    Several,
}

#[derive(Debug, Default)]
pub(crate) struct ReplyBuffers {
    /// The expected size of the next reply: that of the last one, rounded up to a power of two.
    expected_bytes: usize,
}

impl ReplyBuffers {
    /// Returns an empty buffer, about as large as the last one became.
    pub(crate) fn take(&self) -> BytesMut {
        if self.expected_bytes < POOLED_BYTES.start {
            return BytesMut::with_capacity(self.expected_bytes);
        }

        // Neither conversion copies.
        Bytes::from(buffer_pool::buffer(self.expected_bytes).unwrap_or_default()).into()
    }

    /// Converts a filled buffer into its reply.
    pub(crate) fn freeze(&mut self, buffer: BytesMut, readers: Readers) -> Bytes {
        self.expected_bytes = buffer.len().next_power_of_two().min(RESERVED_BYTES_MAX);

        if buffer.capacity() < POOLED_BYTES.start {
            return buffer.freeze();
        }

        // A slow client would hold far more memory than its reply counts for.
        let is_sparse = buffer.capacity() > SPARSE_BYTES_MAX && buffer.len() < buffer.capacity() / 4;
        if readers == Readers::One && (is_sparse || buffer_pool::are_reply_buffers_exhausted()) {
            let copy = buffer_pool::exact_copy(&buffer);
            self.put_back(buffer);
            return copy;
        }

        match readers {
            Readers::One => buffer_pool::share_whole_reply(buffer.into()),
            Readers::Several => buffer_pool::share_reply(buffer.into()),
        }
    }

    /// Takes back a buffer whose bytes nobody needs.
    pub(crate) fn put_back(&self, buffer: BytesMut) {
        if buffer.capacity() >= POOLED_BYTES.start {
            drop(buffer_pool::share(buffer.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply_of(buffers: &mut ReplyBuffers, bytes: usize) -> Bytes {
        let mut buffer = buffers.take();
        buffer.resize(bytes, 7);
        buffers.freeze(buffer, Readers::One)
    }

    #[test]
    fn a_buffer_is_used_again_when_its_reply_is_dropped_and_not_before() {
        let mut buffers = ReplyBuffers::default();
        drop(reply_of(&mut buffers, 20_000));

        let held = reply_of(&mut buffers, 20_000);
        let other = reply_of(&mut buffers, 20_000);
        let address = held.as_ptr();
        assert_ne!(other.as_ptr(), address);

        drop(held);
        let again = buffers.take();
        assert_eq!((again.as_ptr(), again.len(), again.capacity()), (address, 0, 32 << 10));
    }

    #[test]
    fn a_reply_that_leaves_most_of_a_large_buffer_empty_is_copied() {
        let mut buffers = ReplyBuffers::default();
        let address = reply_of(&mut buffers, 1 << 20).as_ptr();

        let mut buffer = buffers.take();
        assert_eq!(buffer.as_ptr(), address);

        buffer.resize(100_000, 7);
        let reply = buffers.freeze(buffer, Readers::One);
        assert!(reply.as_ptr() != address && reply == [7; 100_000][..]);
    }
}
