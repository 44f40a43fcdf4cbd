//! Keeps the profiler's signal handler out of libgcc, in every process that links this crate.
//!
//! `rpprof` merges equal samples inside its handler, and for that it calls `_Unwind_FindEnclosingFunction` on each
//! frame. A libgcc that was built for a glibc before 2.35, as conda-forge's is, takes the dynamic loader's lock there,
//! which can deadlock the interrupted thread. So this crate replaces the function. Exception handling does not use it.

// A static libgcc would define the symbol a second time.
#![cfg(not(target_feature = "crt-static"))]

use std::ffi::c_void;

/// Treats each address as a function of its own, as the `backtrace` crate does on platforms without this lookup. Fewer
/// samples are merged, and the profile is the same, because memring resolves the names later.
#[expect(unsafe_code, reason = "the linker takes this for libgcc's function: it has the same signature")]
#[unsafe(export_name = "_Unwind_FindEnclosingFunction")]
pub extern "C" fn enclosing_function(address: *mut c_void) -> *mut c_void {
    address
}
