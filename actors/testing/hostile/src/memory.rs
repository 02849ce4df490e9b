//! Uses memory: the guest's own, and the host's through its functions.

use std::hint::black_box;

use crate::trap;

/// Allocates and touches one MiB at a time.
pub fn take_all() -> ! {
    const BLOCK_LEN: usize = 1 << 20;
    let mut blocks: Vec<Vec<u8>> = Vec::new();
    loop {
        let mut block = Vec::new();
        if block.try_reserve_exact(BLOCK_LEN).is_err() {
            trap();
        }
        block.resize(BLOCK_LEN, 0xa5);
        blocks.push(black_box(block));
    }
}

/// Allocates one page at a time and touches none, so that the host is called once for each page.
pub fn grow_by_pages() -> ! {
    #[cfg(target_arch = "wasm32")] // On other targets this crate is only linted.
    while core::arch::wasm32::memory_grow(0, 1) != usize::MAX {}
    trap()
}

pub fn random(len: u64) -> String {
    format!(
        "{} random bytes\n",
        wasip2::random::random::get_random_bytes(len).len()
    )
}
