//! Exponential backoff.

use std::time::Duration;

/// Returns `initial` doubled `doublings` times, but at most `max`.
pub fn exponential(initial: Duration, max: Duration, doublings: u32) -> Duration {
    initial.saturating_mul(2u32.saturating_pow(doublings)).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_limit() {
        let millis = |doublings| exponential(Duration::from_millis(50), Duration::from_secs(2), doublings).as_millis();
        assert_eq!([0, 1, 5, 6, u32::MAX].map(millis), [50, 100, 1600, 2000, 2000]);
    }
}
