//! The allocator of every process that links this crate: jemalloc, with options that give freed memory back to the
//! system.
//!
//! Large values come and go by the megabyte. glibc's allocator raises its limit for mapped memory, so such values end
//! up in a heap with gaps: a node of 1 GB took 1.3 GB. A mapping for each value would have no gaps, but 100 GB of
//! values of 64 KB to 1 MB would come near `vm.max_map_count` (65,530), and beyond it the kernel refuses even to unmap.
//! jemalloc keeps some dozens of large mappings and gives back pages within them.
//!
//! The price is a page fault for each page that is needed again. So the engine keeps the buffers of values above 14 KB
//! for reuse (`server/store/src/buffer_pool.rs`). This crate must not know who allocates
//! what.

use tikv_jemalloc_ctl::{Access, Name};
use tikv_jemallocator::Jemalloc;

#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Options that jemalloc reads from the program (jemalloc(3), "TUNING"):
///
/// - `oversize_threshold`: memory of 16 KB and more, which means large values and the store's segments, goes back to
///   the system page by page when it is freed.
/// - `tcache_max`: that includes the sizes up to 32 KB. If threads cached them, they would come from the arenas for
///   small memory, which keep freed pages for seconds, and a shift of value sizes would exceed the memory limit.
/// - `thp`: a huge page would keep the memory around a freed value.
/// - `dirty_decay_ms`, `max_background_threads`: for [`enable_background_purge`].
///
/// jemalloc ignores a threshold below four of its pages. On Arm these have 64 KB, so that one binary runs on kernels of
/// any page size.
#[expect(unsafe_code, reason = "the linker takes this for jemalloc's own variable: it is of the same type")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
pub static OPTIONS: &[u8; 99] = if cfg!(target_arch = "aarch64") {
    b"oversize_threshold:0x40000,tcache_max:14336,thp:never,dirty_decay_ms:2000,max_background_threads:1\0"
} else {
    b"oversize_threshold:0x04000,tcache_max:14336,thp:never,dirty_decay_ms:2000,max_background_threads:1\0"
};

/// More than a thread keeps for itself, so that it comes from the arena for large memory.
const LARGE_BYTES: usize = 1 << 20;

/// Starts a thread that gives small memory back two seconds after its last use. Otherwise only later allocations do so,
/// and an idle process would keep what its start took. If jemalloc has no such thread, nothing changes.
pub fn enable_background_purge() {
    // Large memory goes back at once only if its arena is older than that thread: see jemalloc's
    // `arena_create_huge_arena`.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BYTES)));
    #[expect(
        unsafe_code,
        reason = "jemalloc(3) says of this name that it is a bool, to be read and written at any time"
    )]
    let background_thread = unsafe { Name::<bool>::new(b"background_thread\0") };
    let _ = background_thread.and_then(|runs| runs.write(true));
}
