//! A pool of buffers for values: those that pass through a node, and those that the store keeps outside its logs.
//!
//! The allocator returns memory of this size to the system at once, and faulting a page in again costs several times as
//! much as copying its bytes. Normally each thread has its own pool. In a node with disks all values pass through, and
//! are freed on other threads than those that allocated them, so all threads share one pool.
//!
//! The values of a peer's read reply are slices of one *reply buffer*, and so are those of gets that a worker answers
//! together. The last slice keeps all of it allocated, while a connection counts only the slice. So reply buffers have a
//! limit of their own. Beyond it, values are copied out of their replies.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use memring_protocol::entry::{Body, Entry};
use parking_lot::Mutex;

use crate::shared_buffers;
use crate::spare_memory::SpareQuota;

/// The sizes of buffers that may have spare capacity. The allocator keeps smaller ones in slabs. The store adopts larger
/// ones as they are and accounts only for their length, so those are shrunk to it.
pub const POOLED_BYTES: Range<usize> = 14 << 10..256 << 10;

/// Capacities are whole pages, so a value's buffer also fits its command or its frame in most cases.
pub(crate) const PAGE_BYTES: usize = 4096;

/// The sizes in a thread's pool. They include a reply with two chunks of Loki, of about 1.5 MB each.
const THREAD_POOLED_BYTES: Range<usize> = POOLED_BYTES.start..THREAD_BYTES_MAX;

/// The most bytes that one thread keeps, unless it is one of few workers: some buffers of each size.
const THREAD_BYTES_MAX: usize = 4 << 20;

/// What a few workers may keep together, but at most three quarters of the budget for idle buffers.
const WORKERS_BYTES_MAX: usize = 32 << 20;

/// A spare buffer of at least this size is freed when a larger one must be allocated.
const LARGE_SPARE_BYTES: usize = 1 << 20;

/// The sizes in the shared pool. Smaller buffers are not worth its lock.
const SHARED_POOLED_BYTES: Range<usize> = 32 << 10..SHARED_BYTES_MAX / 4;

/// The most bytes in the shared pool: enough buffers that one is close to any requested size.
const SHARED_BYTES_MAX: usize = 24 << 20;

/// The counted bytes of filled reply buffers at which no more are given out. Only slow clients hold that much.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// The pool of all threads, if the node has disks.
static SHARED: OnceLock<Mutex<Pool>> = OnceLock::new();

/// The bytes of the process's filled reply buffers that no connection is sure to count.
static REPLY_BYTES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD_POOL: RefCell<Pool> = const { RefCell::new(Pool::new(SpareQuota::new(THREAD_BYTES_MAX))) };
}

/// From now on all threads share their buffers, larger ones too.
pub fn share_among_threads() {
    // It is never trimmed, so it would take most of the budget from the other pools for good.
    SHARED.get_or_init(|| Mutex::new(Pool::new(SpareQuota::outside_budget(SHARED_BYTES_MAX))));
}

/// Sizes this thread's pool as that of one of a node's workers. With mixed sizes, a larger pool more often has a buffer
/// that fits.
pub fn size_for_worker(budget_bytes: usize, workers: u16) {
    let of_all = (budget_bytes / 4 * 3).min(WORKERS_BYTES_MAX);
    let of_one = of_all / usize::from(workers.max(1));
    THREAD_POOL.set(Pool::new(SpareQuota::new(of_one.max(THREAD_BYTES_MAX))));
}

/// An empty buffer for this many bytes; `None` if the system has no memory.
pub fn buffer(bytes: usize) -> Option<Vec<u8>> {
    let may_be_kept = bytes >= POOLED_BYTES.end || shared_for(bytes).is_some();
    if may_be_kept { exact_buffer(bytes) } else { reuse_or_allocate(bytes) }
}

/// Converts a filled buffer into `Bytes`. A buffer of a pooled size returns to the pool when they are dropped.
pub fn share(buffer: Vec<u8>) -> Bytes {
    if is_pooled(buffer.capacity()) { Bytes::from_owner(PooledBuffer::new(buffer)) } else { buffer.into() }
}

/// An empty reply buffer; `None` if the reply is too long for one, or too many are in use.
pub fn reply_buffer(bytes: usize) -> Option<Vec<u8>> {
    let is_allowed = THREAD_POOLED_BYTES.contains(&bytes) && !are_reply_buffers_exhausted();
    if is_allowed { reuse_or_allocate(bytes) } else { None }
}

/// Like [`share`], for a reply buffer. It counts against their limit until its last slice is dropped.
pub fn share_reply(buffer: Vec<u8>) -> Bytes {
    let counted_bytes = buffer.capacity();
    ReplyBuffer::share(buffer, counted_bytes)
}

/// Like [`share_reply`], for the reply to one client. Its connection counts the length, so only the rest counts here.
pub fn share_whole_reply(buffer: Vec<u8>) -> Bytes {
    let counted_bytes = buffer.capacity() - buffer.len();
    ReplyBuffer::share(buffer, counted_bytes)
}

/// Whether a value must be copied out of its reply buffer before it waits for a client.
#[inline]
pub fn are_reply_buffers_exhausted() -> bool {
    REPLY_BYTES.load(Ordering::Relaxed) >= REPLY_BYTES_MAX
}

/// Frees the buffers that this thread has not used since the last call. The shared pool keeps its own.
pub fn trim() {
    THREAD_POOL.with_borrow_mut(Pool::trim);
}

/// Prepares an entry of a read reply for the store, which would adopt a large value together with its reply buffer.
pub fn detach_from_reply(mut entry: Entry) -> Entry {
    if let Body::Item(item) = &mut entry.body
        && (POOLED_BYTES.end..THREAD_POOLED_BYTES.end).contains(&item.value.len())
    {
        item.value = exact_copy(&item.value);
    }
    entry
}

/// A copy that takes no more pages than its length needs.
pub fn exact_copy(value: &[u8]) -> Bytes {
    let mut copy = exact_buffer(value.len()).unwrap_or_default();
    copy.extend_from_slice(value);
    share(copy)
}

/// Copies two slices into one buffer.
#[inline(always)]
pub fn concat(first: &[u8], second: &[u8]) -> Bytes {
    let len = first.len() + second.len();
    if len >= POOLED_BYTES.start {
        return concat_pooled(first, second);
    }

    let mut both = Vec::with_capacity(len);
    both.extend_from_slice(first);
    both.extend_from_slice(second);
    both.into()
}

#[cold]
fn concat_pooled(first: &[u8], second: &[u8]) -> Bytes {
    let mut both = buffer(first.len() + second.len()).unwrap_or_default();
    both.extend_from_slice(first);
    both.extend_from_slice(second);
    share(both)
}

fn exact_buffer(bytes: usize) -> Option<Vec<u8>> {
    let mut buffer = reuse_or_allocate(bytes)?;
    buffer.shrink_to(bytes.next_multiple_of(PAGE_BYTES));
    Some(buffer)
}

fn reuse_or_allocate(bytes: usize) -> Option<Vec<u8>> {
    if !is_pooled(bytes) {
        free_large_spares(bytes);
        return allocate(bytes);
    }

    let capacity = bytes.next_multiple_of(PAGE_BYTES);
    with_pool(capacity, |pool| pool.take(capacity)).flatten().or_else(|| {
        free_large_spares(capacity);
        allocate(capacity)
    })
}

/// Frees large spare buffers that are too small for an allocation, until they make up for most of it. A pool would
/// otherwise fill with them.
fn free_large_spares(bytes: usize) {
    let mut freed_bytes = 0;
    while freed_bytes + LARGE_SPARE_BYTES < bytes
        && let Some(spare) = with_pool(bytes, |pool| pool.take_large_below(bytes)).flatten()
    {
        freed_bytes += spare.capacity();
    }
}

fn allocate(bytes: usize) -> Option<Vec<u8>> {
    let mut buffer = Vec::new();
    buffer.try_reserve_exact(bytes).ok()?;
    Some(buffer)
}

fn is_pooled(bytes: usize) -> bool {
    THREAD_POOLED_BYTES.contains(&bytes) || shared_for(bytes).is_some()
}

/// Calls `work` with the pool for this capacity. A thread that is exiting has no pool any more.
fn with_pool<T>(capacity: usize, work: impl FnOnce(&mut Pool) -> T) -> Option<T> {
    match shared_for(capacity) {
        Some(shared) => Some(work(&mut shared.lock())),
        None => THREAD_POOL.try_with(|pool| work(&mut pool.borrow_mut())).ok(),
    }
}

/// The shared pool, if there is one and it keeps buffers of this size.
fn shared_for(bytes: usize) -> Option<&'static Mutex<Pool>> {
    SHARED.get().filter(|_| SHARED_POOLED_BYTES.contains(&bytes))
}

/// A buffer that returns to the pool when its last reader drops it.
struct PooledBuffer(Vec<u8>);

impl PooledBuffer {
    /// Wraps a buffer whose value the store may keep.
    fn new(buffer: Vec<u8>) -> Self {
        shared_buffers::remember(&buffer);
        Self(buffer)
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        shared_buffers::forget(&self.0);

        let oldest = with_pool(self.0.capacity(), |pool| pool.put(std::mem::take(&mut self.0)));
        // They are freed outside the lock, because that takes system calls.
        drop(oldest);
    }
}

struct ReplyBuffer {
    buffer: PooledBuffer,
    /// Its part of [`REPLY_BYTES`].
    counted_bytes: usize,
}

impl ReplyBuffer {
    fn share(buffer: Vec<u8>, counted_bytes: usize) -> Bytes {
        REPLY_BYTES.fetch_add(counted_bytes, Ordering::Relaxed);
        Bytes::from_owner(Self { buffer: PooledBuffer(buffer), counted_bytes })
    }
}

impl AsRef<[u8]> for ReplyBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

impl Drop for ReplyBuffer {
    fn drop(&mut self) {
        REPLY_BYTES.fetch_sub(self.counted_bytes, Ordering::Relaxed);
    }
}

struct Pool {
    /// Sorted by capacity, and then by sequence number.
    spares: Vec<Spare>,
    /// The sum of their capacities.
    bytes: usize,
    quota: SpareQuota,
    next_sequence: u64,
    /// The value of `next_sequence` at the last trim.
    trimmed_at: u64,
}

struct Spare {
    buffer: Vec<u8>,
    /// Counts the buffers that have returned before it.
    sequence: u64,
}

impl Pool {
    const fn new(quota: SpareQuota) -> Self {
        Self { spares: Vec::new(), bytes: 0, quota, next_sequence: 0, trimmed_at: 0 }
    }

    /// Takes the smallest buffer with a capacity of at least `bytes` and less than twice that. Among equal ones it takes
    /// the newest, which is most likely in the processor's cache.
    fn take(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let capacity = self.spares.get(self.count_below(bytes))?.buffer.capacity();
        (capacity < 2 * bytes).then(|| self.remove(self.count_below(capacity + 1) - 1))
    }

    /// Takes the largest buffer with a capacity below `bytes`, if it has at least [`LARGE_SPARE_BYTES`].
    fn take_large_below(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let at = self.count_below(bytes).checked_sub(1)?;
        (self.spares[at].buffer.capacity() >= LARGE_SPARE_BYTES).then(|| self.remove(at))
    }

    /// Adds a buffer, and returns the oldest buffers that no longer fit.
    fn put(&mut self, mut buffer: Vec<u8>) -> Vec<Vec<u8>> {
        buffer.clear();
        self.bytes += buffer.capacity();
        self.spares.insert(self.count_below(buffer.capacity() + 1), Spare { buffer, sequence: self.next_sequence });
        self.next_sequence += 1;

        let mut removed = Vec::new();
        while !self.quota.allows(self.bytes)
            && let Some(oldest) = (0..self.spares.len()).min_by_key(|at| self.spares[*at].sequence)
        {
            removed.push(self.remove(oldest));
        }
        removed
    }

    fn trim(&mut self) {
        self.spares.retain(|spare| spare.sequence >= self.trimmed_at);
        self.bytes = self.spares.iter().map(|spare| spare.buffer.capacity()).sum();
        self.quota.shrink_to(self.bytes);
        self.trimmed_at = self.next_sequence;
    }

    fn count_below(&self, capacity: usize) -> usize {
        self.spares.partition_point(|spare| spare.buffer.capacity() < capacity)
    }

    fn remove(&mut self, at: usize) -> Vec<u8> {
        let Spare { buffer, .. } = self.spares.remove(at);
        self.bytes -= buffer.capacity();
        buffer
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::entry::{Expiry, Item, ItemMarks};
    use memring_protocol::version::Version;

    use super::*;

    fn pooled_bytes() -> usize {
        THREAD_POOL.with_borrow(|pool| pool.bytes)
    }

    #[test]
    fn the_nearest_in_size_is_taken_and_the_oldest_go() {
        let mut pool = Pool::new(SpareQuota::new(600));
        let gone = [110, 190, 120, 90, 200].map(|bytes| pool.put(Vec::with_capacity(bytes)).len());
        assert_eq!(gone, [0, 0, 0, 0, 1]);

        let taken = [(); 3].map(|()| pool.take(100).map(|buffer| buffer.capacity()));
        assert_eq!((taken, pool.bytes), ([Some(120), Some(190), None], 290));
    }

    #[test]
    fn a_buffer_is_taken_again_once_nobody_reads_it() {
        let passes = |bytes: usize| concat(b"v", &vec![b'v'; bytes - 1]);
        let first = passes(100_000);
        let (at, reader) = (first.as_ptr(), first.clone());
        drop(first);
        let second = passes(90_000);
        assert!(second.as_ptr() != at && reader.iter().all(|&byte| byte == b'v'));
        drop(reader);
        assert_eq!((passes(90_000).as_ptr(), passes(99_000).len()), (at, 99_000));
    }

    #[test]
    fn a_buffer_that_the_store_may_keep_is_reused_without_spare_pages() {
        drop(share(buffer(150 * PAGE_BYTES).expect("there is memory")));
        drop(share(buffer(100 * PAGE_BYTES - 1).expect("there is memory")));
        assert_eq!(pooled_bytes(), 100 * PAGE_BYTES);

        drop(exact_copy(&vec![7; 60 * PAGE_BYTES - 1]));
        assert_eq!(pooled_bytes(), 60 * PAGE_BYTES);
    }

    #[test]
    fn a_new_buffer_replaces_a_large_one_that_is_too_small() {
        for (spare, kept) in [(LARGE_SPARE_BYTES, 0), (POOLED_BYTES.end, POOLED_BYTES.end)] {
            drop(share(Vec::with_capacity(spare)));
            let _larger = buffer(2 * LARGE_SPARE_BYTES).expect("there is memory");
            assert_eq!(pooled_bytes(), kept);
        }
    }

    #[test]
    fn a_worker_keeps_its_part_of_the_node() {
        for (budget_mib, workers, kept_mib) in [(32, 1, 24), (32, 2, 12), (2048, 2, 16), (2048, 32, 4)] {
            size_for_worker(budget_mib << 20, workers);
            (0..40).for_each(|_| drop(share(Vec::with_capacity(1 << 20))));
            assert_eq!(pooled_bytes(), kept_mib << 20);
        }
    }

    #[test]
    fn a_trim_frees_the_buffers_that_were_not_used_since_the_last_one() {
        drop([(); 3].map(|()| share(vec![7; 10 * PAGE_BYTES])));
        trim();

        (0..3).for_each(|_| drop(exact_copy(&vec![8; 10 * PAGE_BYTES])));
        trim();
        assert_eq!(pooled_bytes(), 10 * PAGE_BYTES);

        trim();
        assert_eq!(pooled_bytes(), 0);
    }

    #[test]
    fn a_slice_counts_as_its_whole_reply_until_it_is_detached() {
        const BYTES: usize = 1 << 20;
        let slice_of_reply = || {
            let mut buffer = reply_buffer(BYTES)?;
            buffer.resize(BYTES, 7);
            Some(share_reply(buffer).slice(..POOLED_BYTES.end))
        };
        let mut slices: Vec<Bytes> = std::iter::from_fn(slice_of_reply).take(100).collect();
        assert_eq!(slices.len(), REPLY_BYTES_MAX / BYTES);

        let item = Item { value: slices.remove(0), flags: 0, cas: 0, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
        let entry = detach_from_reply(Entry { version: Version::default(), body: Body::Item(item) });
        assert!(slice_of_reply().is_some());
        assert!(matches!(entry.body, Body::Item(item) if item.value == slices[0]));
    }
}
