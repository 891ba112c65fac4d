//! Deterministic ID generation from a counter that starts at a random value, and the lookup of IDs by prefix.

use std::fmt::Display;
use std::str::FromStr;

use imbl::OrdMap;

/// An odd multiplier, so the mapping is a bijection and different counter values give different IDs.
const FACTOR: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
/// The multiplicative inverse of `FACTOR` modulo 2^128.
const INVERSE: u128 = 0x2896_9101_c228_2353_2f07_eb1a_988d_4a1d;
const _: () = assert!(FACTOR.wrapping_mul(INVERSE) == 1);

/// A deterministic generator of unique IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdSource(u128);

impl IdSource {
    /// Creates a generator that counts up from `random`.
    pub const fn new(random: u128) -> Self {
        Self(random)
    }

    /// Reconstructs the generator in the state that it had just after producing the ID `bits`.
    pub const fn after(bits: u128) -> Self {
        Self(bits.wrapping_mul(INVERSE))
    }

    /// Returns the current counter value.
    pub const fn position(self) -> u128 {
        self.0
    }

    /// Returns the next ID for which `is_taken` returns `false`. Skipping taken IDs keeps a replayed entry from
    /// overwriting the objects that it created the first time.
    pub fn next_unused(&mut self, is_taken: impl Fn(u128) -> bool) -> u128 {
        loop {
            let bits = self.next_id();
            if !is_taken(bits) {
                return bits;
            }
        }
    }

    /// Returns the bits of the next ID. The counter value is scrambled, so that consecutive IDs do not look alike.
    pub fn next_id(&mut self) -> u128 {
        self.0 = self.0.wrapping_add(1);
        self.0.wrapping_mul(FACTOR)
    }
}

/// Returns the keys of `objects` whose text starts with `prefix`.
pub(crate) fn ids_with_prefix<K: Copy + Ord + Display + FromStr, V>(
    objects: &OrdMap<K, V>,
    prefix: &str,
) -> impl Iterator<Item = K> {
    // IDs have a fixed width, so their text sorts like their value.
    let padding = "0".repeat(model::OBJECT_ID_LEN.saturating_sub(prefix.len()));
    let first = format!("{prefix}{padding}").parse::<K>().ok();
    let ids = first.into_iter().flat_map(|first| objects.range(first..)).map(|(id, _)| *id);
    ids.take_while(move |id| id.to_string().starts_with(prefix))
}
