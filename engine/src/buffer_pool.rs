//! A pool of buffers for values that only pass through a node.
//!
//! The allocator returns memory of this size to the system at once, and faulting a page in again costs several times as
//! much as copying its bytes. Normally each thread has its own pool. In a node with disks all values pass through, and
//! are freed on other threads than those that allocated them, so all threads share one pool.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;
use parking_lot::Mutex;

/// The sizes of buffers that may have spare capacity. The allocator itself caches smaller ones. The store adopts larger
/// ones as they are and accounts only for their length, so those are shrunk to it.
pub const POOLED_BYTES: Range<usize> = 32 << 10..256 << 10;

/// The sizes in a thread's pool. They include the chunks of Loki, of about 1.5 MB.
const THREAD_POOLED_BYTES: Range<usize> = POOLED_BYTES.start..THREAD_BYTES_MAX / 2;

/// The most bytes that one thread keeps: some buffers of each size.
const THREAD_BYTES_MAX: usize = 4 << 20;

/// The most bytes in the shared pool: enough buffers that one is close to any requested size.
const SHARED_BYTES_MAX: usize = 24 << 20;

/// The pool of all threads. Once it is set, it replaces the threads' own pools.
static SHARED: OnceLock<Mutex<Vec<Vec<u8>>>> = OnceLock::new();

thread_local! {
    /// The last one used is at the end.
    static THREAD_POOL: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// A buffer that returns to the pool when its last reader drops it.
struct PooledBuffer(Vec<u8>);

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        if let Some(shared) = SHARED.get() {
            let oldest = recycle(&mut shared.lock(), std::mem::take(&mut self.0), SHARED_BYTES_MAX);
            // Free it outside the lock, because that takes a system call.
            return drop(oldest);
        }

        // A thread that is exiting has no pool any more.
        let _ =
            THREAD_POOL.try_with(|pool| recycle(&mut pool.borrow_mut(), std::mem::take(&mut self.0), THREAD_BYTES_MAX));
    }
}

/// From now on all threads share their buffers, larger ones too.
pub fn share_among_threads() {
    SHARED.get_or_init(Mutex::default);
}

/// An empty buffer for this many bytes; `None` if the system has no memory.
pub fn buffer(bytes: usize) -> Option<Vec<u8>> {
    let reused = match shared_for(bytes) {
        Some(shared) => {
            // A separate statement ends the lock before the buffer is shrunk, which may take a system call.
            let nearest = take_nearest(&mut shared.lock(), bytes);
            nearest.map(|buffer| shrunk(buffer, bytes))
        }
        None if POOLED_BYTES.contains(&bytes) => THREAD_POOL.with_borrow_mut(|pool| take_newest(pool, bytes)),
        None if THREAD_POOLED_BYTES.contains(&bytes) => {
            THREAD_POOL.with_borrow_mut(|pool| take_nearest(pool, bytes)).map(|buffer| shrunk(buffer, bytes))
        }
        None => None,
    };
    if reused.is_some() {
        return reused;
    }

    let mut buffer = Vec::new();
    buffer.try_reserve_exact(bytes).ok()?;
    Some(buffer)
}

/// Converts a filled buffer into `Bytes`. A buffer of a pooled size returns to the pool when they are dropped.
pub fn share(buffer: Vec<u8>) -> Bytes {
    let is_pooled = THREAD_POOLED_BYTES.contains(&buffer.capacity()) || shared_for(buffer.capacity()).is_some();
    if is_pooled { Bytes::from_owner(PooledBuffer(buffer)) } else { buffer.into() }
}

/// Frees the buffers in this thread's pool. The shared pool keeps its own.
pub fn trim() {
    THREAD_POOL.with_borrow_mut(Vec::clear);
}

/// A copy that takes no more memory than its length.
pub fn exact_copy(value: &[u8]) -> Bytes {
    let Some(mut copy) = shared_for(value.len()).and_then(|_| buffer(value.len())) else {
        return Bytes::copy_from_slice(value);
    };
    copy.extend_from_slice(value);
    share(copy)
}

/// Removes a buffer's spare capacity, because the store may keep it.
fn shrunk(mut buffer: Vec<u8>, bytes: usize) -> Vec<u8> {
    buffer.shrink_to(bytes);
    buffer
}

/// The shared pool, if there is one and it keeps buffers of this size.
fn shared_for(bytes: usize) -> Option<&'static Mutex<Vec<Vec<u8>>>> {
    SHARED.get().filter(|_| (POOLED_BYTES.start..SHARED_BYTES_MAX / 4).contains(&bytes))
}

/// Takes the smallest buffer with a capacity of at least `bytes` and less than twice that.
fn take_nearest(pool: &mut Vec<Vec<u8>>, bytes: usize) -> Option<Vec<u8>> {
    let fitting = (0..pool.len()).filter(|at| (bytes..2 * bytes).contains(&pool[*at].capacity()));
    let nearest = fitting.min_by_key(|at| pool[*at].capacity())?;
    Some(pool.remove(nearest))
}

/// Takes the most recently used buffer with a capacity of at least `bytes` and less than twice that.
fn take_newest(pool: &mut Vec<Vec<u8>>, bytes: usize) -> Option<Vec<u8>> {
    let at = pool.iter().rposition(|buffer| (bytes..2 * bytes).contains(&buffer.capacity()))?;
    Some(pool.remove(at))
}

/// Adds a buffer to a pool, and returns the oldest buffers that no longer fit into `bytes_max`.
fn recycle(pool: &mut Vec<Vec<u8>>, mut buffer: Vec<u8>, bytes_max: usize) -> Vec<Vec<u8>> {
    buffer.clear();
    pool.push(buffer);

    let mut bytes = 0;
    let mut kept = 0;
    for buffer in pool.iter().rev() {
        bytes += buffer.capacity();
        if bytes > bytes_max {
            break;
        }
        kept += 1;
    }

    pool.drain(..pool.len() - kept).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_shared_buffers_the_nearest_in_size_is_taken_and_the_oldest_go() {
        let mut pool = Vec::new();
        let gone = [110, 190, 120, 90, 200].map(|bytes| recycle(&mut pool, Vec::with_capacity(bytes), 600).len());
        assert_eq!(gone, [0, 0, 0, 0, 1]);
        let taken = [(); 3].map(|()| take_nearest(&mut pool, 100).map(|buffer| buffer.capacity()));
        assert_eq!(taken, [Some(120), Some(190), None]);
    }

    #[test]
    fn a_buffer_is_taken_again_once_nobody_reads_it() {
        let passes = |bytes: usize| {
            let mut buffer = buffer(bytes).expect("there is memory");
            buffer.resize(bytes, b'v');
            share(buffer)
        };
        let first = passes(100_000);
        let (at, reader) = (first.as_ptr(), first.clone());
        drop(first);
        let second = passes(90_000);
        assert!(second.as_ptr() != at && reader.iter().all(|&byte| byte == b'v'));
        drop(reader);
        assert_eq!((passes(90_000).as_ptr(), passes(99_000).len()), (at, 99_000));
    }

    #[test]
    fn a_buffer_that_the_store_may_adopt_is_reused_without_spare_capacity() {
        drop(share(buffer(600_000).expect("there is memory")));
        assert_eq!(THREAD_POOL.with_borrow(Vec::len), 1);
        assert_eq!(buffer(400_000).map(|buffer| buffer.capacity()), Some(400_000));
        assert_eq!(THREAD_POOL.with_borrow(Vec::len), 0);
    }

    #[test]
    fn what_is_kept_fits_and_is_bounded() {
        let mut pool = Vec::new();
        for kilobytes in [100, 300, 400, 500, 64] {
            recycle(&mut pool, Vec::with_capacity(kilobytes << 10), 1 << 20);
        }
        assert_eq!(pool.iter().map(Vec::capacity).collect::<Vec<_>>(), [400 << 10, 500 << 10, 64 << 10]);
        assert_eq!(take_newest(&mut pool, 450 << 10).map(|buffer| buffer.capacity()), Some(500 << 10));
        assert_eq!((take_newest(&mut pool, 450 << 10), take_newest(&mut pool, 100 << 10)), (None, None));
        assert!(take_newest(&mut pool, 33 << 10).is_some() && pool.len() == 1);
        recycle(&mut pool, Vec::with_capacity(THREAD_BYTES_MAX), THREAD_BYTES_MAX);
        assert_eq!(pool.len(), 1);
    }

    #[test]
    fn a_trim_frees_only_the_buffers_that_nobody_reads() {
        let held = share(vec![7; 100_000]);
        drop(share(vec![8; 100_000]));

        trim();
        assert_eq!(THREAD_POOL.with_borrow(Vec::len), 0);

        drop(held);
        assert_eq!(THREAD_POOL.with_borrow(Vec::len), 1);
    }
}
