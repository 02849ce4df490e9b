//! A command for WebAssembly that multiplies two vectors with SIMD instructions, and prints the sum of the products, 70.

use std::arch::wasm32::{f32x4, f32x4_extract_lane, f32x4_mul};
use std::hint::black_box;

fn main() {
    let (left, right) = black_box((f32x4(1.0, 2.0, 3.0, 4.0), f32x4(5.0, 6.0, 7.0, 8.0)));
    let products = black_box(f32x4_mul(left, right));
    let sum = f32x4_extract_lane::<0>(products)
        + f32x4_extract_lane::<1>(products)
        + f32x4_extract_lane::<2>(products)
        + f32x4_extract_lane::<3>(products);
    println!("{sum}");
}
