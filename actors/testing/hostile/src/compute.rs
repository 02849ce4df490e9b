//! Uses processor time: in loops that can be interrupted, and in single instructions that can't.

use std::hint::black_box;

/// The bytes that one instruction processes: a large part of a memory of 64 MiB.
const BLOCK_LEN: usize = 24 << 20;

pub fn spin() -> ! {
    let mut turns = 0_u64;
    loop {
        turns = black_box(turns.wrapping_add(1));
    }
}

/// Runs one `memory.fill` after the other. The epoch is not checked within one.
pub fn fill() -> ! {
    let mut block = vec![0_u8; BLOCK_LEN];
    let mut byte = 0_u8;
    loop {
        byte = black_box(byte.wrapping_add(1));
        block.fill(byte);
        black_box(&mut block);
    }
}

/// Like [`fill`], with `memory.copy`.
pub fn copy() -> ! {
    let mut block = vec![0_u8; 2 * BLOCK_LEN];
    loop {
        block.copy_within(..BLOCK_LEN, BLOCK_LEN);
        black_box(&mut block);
    }
}

pub fn recurse() -> String {
    format!("{}\n", depth(black_box(0)))
}

#[expect(unconditional_recursion, reason = "the stack has to run out")]
#[inline(never)]
fn depth(level: u64) -> u64 {
    // Using the frame after the call keeps the compiler from turning the call into a jump.
    let frame = black_box([level; 32]);
    depth(level + 1) + frame[31]
}
