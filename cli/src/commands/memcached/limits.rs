//! Rejects the combinations of options with which memcached does not start.
//!
//! Some concern its slabs, which memring does not have. They are rejected all the same, because a command line that
//! works here should work with memcached.

use super::UsageError;
use super::extended::{ExtendedOptions, SLAB_PAGE_BYTES};

/// The option values that are checked against each other.
#[derive(Debug)]
pub(super) struct LimitInputs<'a> {
    pub(super) memory_mb: i64,
    pub(super) item_bytes_max: i64,
    /// `-I` as it was written, or its default.
    pub(super) item_written: &'a str,
    /// `-n`
    pub(super) chunk_bytes_min: i64,
    pub(super) threads: i64,
    /// `-N`
    pub(super) napi_ids: i64,
    pub(super) udp: bool,
    pub(super) extended: &'a ExtendedOptions,
}

/// The valid range of `-I`.
const ITEM_BYTES: std::ops::RangeInclusive<i64> = 1024..=1024 * 1024 * 1024;

/// The maximum sum of `hot_lru_pct` and `warm_lru_pct`.
const LRU_PERCENT_MAX: i64 = 80;

pub(super) fn check(sizes: &LimitInputs<'_>) -> Result<(), UsageError> {
    let LimitInputs { napi_ids, threads, .. } = sizes;
    if napi_ids > threads {
        return refuse(format!("-N {napi_ids}: more than -t {threads}"));
    }
    check_item(sizes)?;
    check_slabs(sizes)?;
    check_storage(sizes)?;
    let ExtendedOptions { hot_lru_percent: hot, warm_lru_percent: warm, .. } = sizes.extended;
    if hot + warm > LRU_PERCENT_MAX {
        return refuse(format!("-o hot_lru_pct={hot},warm_lru_pct={warm}: more than {LRU_PERCENT_MAX} together"));
    }
    if sizes.extended.temporary_ttl && !sizes.extended.lru_maintainer {
        return refuse("-o temporary_ttl: needs lru_maintainer".to_owned());
    }
    Ok(())
}

fn check_item(sizes: &LimitInputs<'_>) -> Result<(), UsageError> {
    let LimitInputs { item_bytes_max: item, item_written: written, memory_mb, .. } = sizes;
    if item < ITEM_BYTES.start() {
        return refuse(format!("{written}: the minimum is 1k (give bytes, or a number with k or m)"));
    }
    if *item > memory_mb.saturating_mul(1024 * 1024) / 2 {
        return refuse(format!("{written}: more than half of -m {memory_mb}"));
    }
    if item > ITEM_BYTES.end() {
        return refuse(format!("{written}: the maximum is 1024m"));
    }
    Ok(())
}

fn check_slabs(sizes: &LimitInputs<'_>) -> Result<(), UsageError> {
    let LimitInputs { item_bytes_max: item, item_written: written, .. } = sizes;
    let chunk = sizes.extended.chunk_bytes_for(*item);
    let kilobytes = chunk / 1024;
    if chunk > *item {
        return refuse(format!("{written}: smaller than -o slab_chunk_max={kilobytes}, which you can also set"));
    }
    if item % chunk != 0 {
        return refuse(format!("{written}: not a multiple of -o slab_chunk_max={kilobytes}, which you can also set"));
    }
    if SLAB_PAGE_BYTES % chunk != 0 {
        return refuse(format!("-o slab_chunk_max={kilobytes}: 1024 is not a multiple of it"));
    }
    match &sizes.extended.slab_sizes {
        Some(list) => check_slab_sizes(list, sizes.chunk_bytes_min, chunk)
            .map_err(|why| UsageError::value(format!("-o slab_sizes={list}: {why}"))),
        None => Ok(()),
    }
}

/// Validates a dash-separated list of increasing slab sizes.
fn check_slab_sizes(list: &str, min: i64, max: i64) -> Result<(), String> {
    const STEP_BYTES_MIN: i64 = 8;
    const SIZES_MAX: usize = 62;
    if list.is_empty() {
        return Err("expected sizes, such as 100-200-400".to_owned());
    }
    let mut before = 0;
    let parts = list.split('-').filter(|part| !part.is_empty());
    for (index, part) in parts.enumerate() {
        let size = super::numbers::unsigned(part).and_then(|size| i64::try_from(size).ok());
        let size = size.filter(|size| (min..=max).contains(size));
        let size = size.ok_or_else(|| format!("{part:?} is not a size from {min} to {max}"))?;
        if size <= before + STEP_BYTES_MIN {
            return Err(format!("{size}: expected more than {STEP_BYTES_MIN} bytes above the previous size"));
        }
        if index >= SIZES_MAX {
            return Err(format!("more than {SIZES_MAX} sizes"));
        }
        before = size;
    }
    Ok(())
}

fn check_storage(sizes: &LimitInputs<'_>) -> Result<(), UsageError> {
    let ExtendedOptions { storage_bytes, storage_page_mb, storage_buffer_mb, .. } = sizes.extended;
    if storage_bytes.is_empty() {
        return Ok(());
    }
    if i128::from(sizes.item_bytes_max) > i128::from(*storage_buffer_mb) << 20 {
        return refuse(format!("{}: larger than -o ext_wbuf_size={storage_buffer_mb}", sizes.item_written));
    }
    if sizes.udp {
        return refuse("-o ext_path: not possible with -U".to_owned());
    }
    if storage_bytes.iter().any(|&bytes| *storage_page_mb == 0 || bytes < u128::from(*storage_page_mb) << 20) {
        return refuse(format!("-o ext_path: smaller than one page (ext_page_size={storage_page_mb})"));
    }
    Ok(())
}

fn refuse(line: String) -> Result<(), UsageError> {
    Err(UsageError::value(line))
}
