//! Returns the large free blocks in mimalloc's partly used pages to the OS.
//!
//! mimalloc returns only whole pages. A single block in use keeps its page resident, with every free block that was ever
//! touched, so an idle server's memory would rise with each new largest burst. Such blocks belong to no memory account.
//!
//! The blocks are allocated, discarded and freed again. Only memory that this module owns is discarded, so safety does not
//! depend on what mimalloc keeps in a free block, or on which blocks it hands out.
//!
//! A thread sees only its own pages. A page of large blocks that has been full has no owner until a thread allocates from
//! it again, and stays resident meanwhile.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ffi::c_void;

/// The size of the smallest block worth discarding. Freeing a block writes to its first OS page.
const BLOCK_BYTES_MIN: usize = 8 << 10;

/// The most blocks that one call discards, which bounds the thread's pause after mass deletes. The others stay resident.
const BLOCKS_MAX: usize = 256;

/// The first fields of `mi_heap_area_t`, which describes one of mimalloc's pages.
#[repr(C)]
struct Area {
    start: *const c_void,
    reserved_bytes: usize,
    committed_bytes: usize,
    used_blocks: usize,
    block_bytes: usize,
}

type Visitor = extern "C" fn(*const c_void, &Area, *const c_void, usize, *mut c_void) -> bool;

// SAFETY: the signatures and `Area` match mimalloc.h. The `safe` functions have no precondition.
unsafe extern "C" {
    safe fn mi_malloc(bytes: usize) -> *mut u8;
    fn mi_free(block: *mut u8);
    safe fn mi_theap_get_default() -> *const c_void;
    fn mi_theap_visit_blocks(
        heap: *const c_void,
        each_block: bool,
        visitor: Visitor,
        argument: *mut c_void,
    ) -> bool;
}

/// Discards the largest free blocks of this thread.
pub(super) fn discard() {
    // All blocks are held at once, or mimalloc could hand out the same one again.
    let mut blocks = Vec::from_iter(free_sizes().into_iter().filter_map(Block::allocate));
    blocks.iter_mut().for_each(Block::discard);
}

/// The sizes of the largest free blocks in this thread's pages, at most [`BLOCKS_MAX`] of them.
fn free_sizes() -> Vec<usize> {
    type Sizes = BinaryHeap<Reverse<usize>>;

    extern "C" fn visit(
        _heap: *const c_void,
        area: &Area,
        _block: *const c_void,
        _block_bytes: usize,
        sizes: *mut c_void,
    ) -> bool {
        // SAFETY: this is `sizes` from below, which nothing else uses during the visit.
        let sizes = unsafe { &mut *sizes.cast::<Sizes>() };
        if area.block_bytes >= BLOCK_BYTES_MIN {
            for _ in area.used_blocks..area.committed_bytes / area.block_bytes {
                sizes.push(Reverse(area.block_bytes));
                if sizes.len() > BLOCKS_MAX {
                    sizes.pop();
                }
            }
        }
        true
    }

    let mut sizes = Sizes::with_capacity(BLOCKS_MAX + 1);
    let heap = mi_theap_get_default();
    // SAFETY: `heap` is this thread's. The visitor stays within the capacity of `sizes`, and so allocates nothing.
    unsafe { mi_theap_visit_blocks(heap, false, visit, (&raw mut sizes).cast()) };
    sizes.into_iter().map(|Reverse(bytes)| bytes).collect()
}

/// An allocation from mimalloc, even if the global allocator is the system's, as in tests.
struct Block {
    start: *mut u8,
    bytes: usize,
}

impl Block {
    fn allocate(bytes: usize) -> Option<Block> {
        let start = mi_malloc(bytes);
        (!start.is_null()).then(|| Block { start, bytes })
    }

    /// Releases the OS pages that lie wholly within the block. Their content is lost.
    fn discard(&mut self) {
        let page_bytes = os_page_bytes();
        let first = self.start.addr().next_multiple_of(page_bytes);
        let end = (self.start.addr() + self.bytes) / page_bytes * page_bytes;
        if first < end {
            let pages = self.start.with_addr(first).cast();
            // SAFETY: the range is within this block, whose content nobody reads. After a failure it stays resident.
            unsafe { libc::madvise(pages, end - first, libc::MADV_DONTNEED) };
        }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        // SAFETY: the pointer is from `mi_malloc`, and is freed only here.
        unsafe { mi_free(self.start) };
    }
}

fn os_page_bytes() -> usize {
    // SAFETY: `sysconf` has no precondition.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::iter::repeat_n;

    use super::*;
    use crate::os::memory::mi_collect;

    const FILLER: u8 = 0xa5;

    fn filled(bytes: usize) -> Block {
        let block = Block::allocate(bytes).unwrap();
        // SAFETY: the block has this size.
        unsafe { block.start.write_bytes(FILLER, bytes) };
        block
    }

    fn is_filled(block: &Block) -> bool {
        // SAFETY: `filled` has initialised the block.
        let content = unsafe { std::slice::from_raw_parts(block.start, block.bytes) };
        content == vec![FILLER; block.bytes]
    }

    fn is_resident(address: *mut u8) -> bool {
        let page = address.map_addr(|address| address - address % os_page_bytes());
        let mut state = 0;
        // SAFETY: the call writes one byte for one page, and does not read that page.
        assert_eq!(unsafe { libc::mincore(page.cast(), 1, &mut state) }, 0);
        state & 1 == 1
    }

    #[test]
    fn free_blocks_beside_a_used_one_are_returned() {
        const BYTES: usize = 400 << 10;
        let _used = filled(BYTES);
        let burst = [BYTES; 4].map(filled);
        let middles = burst.map(|block| block.start.wrapping_add(BYTES / 2));
        mi_collect(true);
        assert_eq!(middles.map(is_resident), [true; 4]);
        discard();
        assert_eq!(middles.map(is_resident), [false; 4]);
    }

    /// Most of these blocks share OS pages with their neighbours.
    #[test]
    fn used_blocks_keep_their_content() {
        for bytes in (4 << 10..80 << 10).step_by(1000) {
            let burst = [bytes; 5].map(filled);
            let used = Vec::from_iter(burst.into_iter().step_by(2));
            discard();
            assert!(used.iter().all(is_filled), "blocks of {bytes} bytes");
        }
    }

    #[test]
    fn only_the_largest_blocks_are_taken_after_mass_deletes() {
        let blocks = Vec::from_iter(repeat_n(BLOCK_BYTES_MIN, 8 * BLOCKS_MAX).map(filled));
        let _used = Vec::from_iter(blocks.into_iter().step_by(4));
        let [_large, freed] = [128 << 10; 2].map(filled);
        drop(freed);
        let sizes = free_sizes();
        assert_eq!(sizes.len(), BLOCKS_MAX);
        assert!(sizes.contains(&(128 << 10)));
    }
}
