//! The buckets of histograms: upper bounds, in the unit that is recorded.

use super::instrument::Bounds;

/// From 50 us, about the time of a local call, to 10 s, the length of a generous deadline.
pub(crate) const CALL_NANOS: Bounds = &[
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
];
/// From 1 us to 1 s: an instance starts within microseconds, and a slice of CPU time may be as short.
pub(super) const SHORT_NANOS: Bounds = &[
    1_000,
    2_500,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    50_000_000,
    100_000_000,
    500_000_000,
    1_000_000_000,
];
/// From 1 us, about the time of a look-up in memory, to 10 s, the length of a generous deadline for a remote service.
pub(super) const OPERATION_NANOS: Bounds = &[
    1_000,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    10_000_000,
    25_000_000,
    100_000_000,
    250_000_000,
    1_000_000_000,
    2_500_000_000,
    10_000_000_000,
];
/// Reconciling ranges from swapping a table to compiling components.
pub(super) const RECONCILE_NANOS: Bounds = &[
    50_000,
    100_000,
    500_000,
    1_000_000,
    5_000_000,
    10_000_000,
    50_000_000,
    100_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
    60_000_000_000,
    120_000_000_000,
];
/// Compiling takes between some milliseconds and minutes.
pub(super) const COMPILE_NANOS: Bounds = &[
    5_000_000,
    25_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
    60_000_000_000,
    120_000_000_000,
];
/// From one page of Wasm memory to the whole memory of a 32-bit component.
pub(super) const MEMORY_BYTES: Bounds = &[
    1 << 16,
    1 << 18,
    1 << 20,
    1 << 22,
    1 << 23,
    1 << 24,
    1 << 25,
    1 << 26,
    1 << 27,
    1 << 28,
    1 << 30,
    1 << 32,
];
