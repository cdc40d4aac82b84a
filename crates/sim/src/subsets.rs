//! Choices of some of several.

/// All choices of `size` out of `count` indices.
pub fn subsets(count: usize, size: usize) -> Vec<Vec<usize>> {
    (0u32..1 << count)
        .filter(|mask| mask.count_ones() as usize == size)
        .map(|mask| (0..count).filter(|index| mask >> index & 1 == 1).collect())
        .collect()
}
