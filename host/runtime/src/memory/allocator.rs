//! The allocator of a host: mimalloc, which gives each thread a heap of its own.

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{
    mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc, mi_zalloc_aligned,
};

/// The alignment of C's `malloc`, for blocks of at least that size.
const MALLOC_ALIGN: usize = 16;

/// Unlike that of the crate `mimalloc`, it asks for an alignment only where it has to: that is the slower path, on which
/// a block may be made larger.
pub struct Allocator;

fn is_aligned_anyway(size: usize, align: usize) -> bool {
    align <= MALLOC_ALIGN.min(size)
}

// SAFETY: mimalloc returns null or a block of the size and the alignment, and takes back any of its blocks on any thread.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        // SAFETY: an alignment is a power of two.
        unsafe {
            match is_aligned_anyway(size, align) {
                true => mi_malloc(size).cast(),
                false => mi_malloc_aligned(size, align).cast(),
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        // SAFETY: as above.
        unsafe {
            match is_aligned_anyway(size, align) {
                true => mi_zalloc(size).cast(),
                false => mi_zalloc_aligned(size, align).cast(),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above, and the caller has the block from this allocator.
        unsafe {
            match is_aligned_anyway(size, layout.align()) {
                true => mi_realloc(block.cast(), size).cast(),
                false => mi_realloc_aligned(block.cast(), size, layout.align()).cast(),
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller has the block from this allocator.
        unsafe { mi_free(block.cast()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_of_every_size_are_aligned() {
        for (size, shift) in (1..=2_100).flat_map(|size| (0..8).map(move |shift| (size, shift))) {
            let [small, large] =
                [size, size + 8].map(|size| Layout::from_size_align(size, 1 << shift).unwrap());
            // SAFETY: no size is zero, and each block is freed once, with its layout.
            unsafe {
                // Several at once, as the first block of a page is aligned in any case.
                let blocks = [
                    (Allocator.alloc(small), small),
                    (Allocator.alloc(small), small),
                    (Allocator.alloc_zeroed(small), small),
                    (
                        Allocator.realloc(Allocator.alloc(small), small, large.size()),
                        large,
                    ),
                    (
                        Allocator.realloc(Allocator.alloc(large), large, small.size()),
                        small,
                    ),
                ];
                for (block, layout) in blocks {
                    assert!(
                        !block.is_null() && block.addr().is_multiple_of(layout.align()),
                        "{layout:?}"
                    );
                    Allocator.dealloc(block, layout);
                }
            }
        }
    }
}
