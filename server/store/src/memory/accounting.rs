//! The cost of a heap allocation. Every byte that the store accounts for goes through [`allocation`].

/// Returns the cost of allocating `bytes`: rounded up to 16, plus 16 for the allocator's header and slack. That is
/// never less than glibc uses (a size class every 16 bytes, 8 bytes of header). Other allocators waste up to an eighth
/// at large sizes, which the process's headroom above `-m` covers.
pub(crate) const fn allocation(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { bytes.next_multiple_of(16) + 16 }
}

#[cfg(test)]
mod tests {
    use super::allocation;

    #[test]
    fn an_allocation_costs_its_size_class_and_a_header() {
        for (bytes, cost) in [(0, 0), (1, 32), (16, 32), (17, 48), (1000, 1024), (4096, 4112)] {
            assert_eq!(allocation(bytes), cost, "{bytes} bytes");
        }
    }
}
