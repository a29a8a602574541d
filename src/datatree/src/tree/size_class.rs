//! How much memory an allocation really takes.

/// The size of the block that mimalloc uses for an allocation: four size classes per power of two,
/// up to 64 KiB apart.
#[inline]
pub(super) fn allocated(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).clamp(8, 64 << 10);
    (bytes + step - 1) & !(step - 1)
}
