//! Tests of whole jobs and stores, with restic as the judge. The helper runs on threads of the test's process.

mod jobs;
mod stores;

use bytes::Bytes;

/// Returns data that neither compresses nor repeats.
fn noise(seed: u64, size: usize) -> Bytes {
    let mut state = seed;
    let next = move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(size).collect()
}
