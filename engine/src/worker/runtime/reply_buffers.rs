//! Reuses reply buffers. A buffer is reclaimed once the connection has dropped the reply that shares its bytes.

use std::collections::VecDeque;

use bytes::BytesMut;
use memring_store::buffer_pool;
use memring_store::spare_memory::SpareQuota;

/// Each multi-get that waits for a replica holds a buffer, and a new buffer costs page faults.
const KEPT_MAX: usize = 32;

/// The most memory in a thread's kept buffers.
const POOL_BYTES_MAX: usize = 4 << 20;

/// The largest reply whose buffer is kept: a hundred values of 16 KB fit.
const KEPT_BYTES_MAX: usize = 2 << 20;

/// A larger buffer is kept only while its replies fill a quarter of it.
const SPARSE_BYTES_MAX: usize = 256 * 1024;

/// A pool of buffers whose bytes may still be in use.
#[derive(Debug)]
pub(crate) struct ReplyBuffers {
    /// The oldest first.
    kept: VecDeque<KeptBuffer>,
    /// The expected size of the next reply: that of the last one, rounded up to what its buffer may have.
    guess: usize,
    quota: SpareQuota,
}

impl Default for ReplyBuffers {
    fn default() -> Self {
        Self { kept: VecDeque::new(), guess: 0, quota: SpareQuota::new(POOL_BYTES_MAX) }
    }
}

#[derive(Debug)]
struct KeptBuffer {
    buffer: BytesMut,
    /// The size of its allocation, with the part that a reply may still hold.
    size: usize,
}

impl ReplyBuffers {
    /// An empty buffer, about as large as the last one became.
    pub(crate) fn take(&mut self) -> BytesMut {
        // A buffer that is too small is dropped.
        if let Some(mut oldest) = self.kept.pop_front()
            && oldest.size >= self.guess
        {
            if oldest.buffer.try_reclaim(oldest.size) {
                return oldest.buffer;
            }

            // Its reply is still in use. Keep it for later, if that leaves space for the new buffer.
            if self.has_space(2, oldest.size + self.guess) {
                self.kept.push_back(oldest);
            }
        }

        BytesMut::with_capacity(self.guess)
    }

    /// Splits off the buffer's contents as the reply, and keeps the buffer for reuse.
    pub(crate) fn freeze(&mut self, mut buffer: BytesMut) -> bytes::Bytes {
        self.guess = buffer.len().next_power_of_two().min(buffer.capacity()).min(KEPT_BYTES_MAX);

        let size = buffer.capacity();
        if size > SPARSE_BYTES_MAX && buffer.len() < size / 4 {
            // A slow client would hold far more memory than its reply counts for.
            return buffer_pool::concat(&buffer, &[]);
        }

        let bytes = buffer.split().freeze();
        if bytes.len() <= KEPT_BYTES_MAX && self.has_space(1, size) {
            self.kept.push_back(KeptBuffer { buffer, size });
        }
        bytes
    }

    /// Takes back a buffer whose bytes nobody needs.
    pub(crate) fn put_back(&mut self, mut buffer: BytesMut) {
        buffer.clear();
        let size = buffer.capacity();
        if size <= KEPT_BYTES_MAX && self.has_space(1, size) {
            self.kept.push_front(KeptBuffer { buffer, size });
        }
    }

    /// Frees the kept buffers.
    pub(crate) fn trim(&mut self) {
        self.kept.clear();
        self.quota.shrink_to(0);
    }

    fn has_space(&self, buffers: usize, bytes: usize) -> bool {
        self.kept.len() + buffers <= KEPT_MAX
            && self.quota.allows(self.kept.iter().map(|kept| kept.size).sum::<usize>() + bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_comes_back_when_its_bytes_are_not_held_and_not_before() {
        let mut spare = ReplyBuffers::default();
        let mut buffer = spare.take();
        buffer.extend_from_slice(&[7; 1000]);
        let (first, held) = (buffer.as_ptr(), spare.freeze(buffer));
        let other = spare.take();
        assert_ne!(other.as_ptr(), first, "the first is still held");
        assert_eq!((other.len(), &held[..2]), (0, &[7, 7][..]));
        spare.put_back(other);
        drop(held);
        let again: Vec<*const u8> = [spare.take(), spare.take()].iter().map(|buffer| buffer.as_ptr()).collect();
        assert!(again.contains(&first));
    }

    #[test]
    fn it_keeps_few_buffers_and_no_large_ones() {
        let mut spare = ReplyBuffers::default();
        let held: Vec<bytes::Bytes> = (0..10)
            .map(|number| {
                let mut buffer = spare.take();
                buffer.resize(if number % 2 == 0 { 10 } else { 2 * KEPT_BYTES_MAX }, 0);
                spare.freeze(buffer)
            })
            .collect();
        assert!(spare.kept.len() <= KEPT_MAX && spare.kept.iter().all(|kept| kept.size <= KEPT_BYTES_MAX));
        assert_eq!(held.len(), 10);
    }

    #[test]
    fn a_large_buffer_is_kept_until_a_reply_leaves_most_of_it_empty() {
        let mut pool = ReplyBuffers::default();
        let address = pool.freeze(BytesMut::zeroed(1 << 20)).as_ptr();

        let mut buffer = pool.take();
        assert_eq!(buffer.as_ptr(), address);

        buffer.resize(100_000, 7);
        let reply = pool.freeze(buffer);
        assert!(reply.as_ptr() != address && reply == [7; 100_000][..] && pool.kept.is_empty());
    }

    #[test]
    fn kept_buffers_stay_within_the_byte_limit() {
        let mut pool = ReplyBuffers::default();
        for _ in 0..KEPT_MAX {
            pool.freeze(BytesMut::zeroed(KEPT_BYTES_MAX));
        }
        assert_eq!(pool.kept.iter().map(|kept| kept.size).sum::<usize>(), POOL_BYTES_MAX);
    }
}
