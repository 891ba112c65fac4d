//! New ids without randomness: a random start that somebody else drew, counted on.

/// Odd, which makes the product a bijection: different positions give different ids.
const FACTOR: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
/// What undoes it.
const INVERSE: u128 = 0x2896_9101_c228_2353_2f07_eb1a_988d_4a1d;
const _: () = assert!(FACTOR.wrapping_mul(INVERSE) == 1);

/// Gives ids, each different from the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdSource(u128);

impl IdSource {
    /// Counts on from these random bits.
    pub const fn new(random: u128) -> Self {
        Self(random)
    }

    /// The one that has just given these bits.
    pub const fn after(bits: u128) -> Self {
        Self(bits.wrapping_mul(INVERSE))
    }

    /// Where it stands.
    pub const fn position(self) -> u128 {
        self.0
    }

    /// The next id's bits that nothing has yet: an entry that comes a second time must not overwrite what the first has made.
    pub fn draw_fresh(&mut self, is_taken: impl Fn(u128) -> bool) -> u128 {
        loop {
            let bits = self.draw();
            if !is_taken(bits) {
                return bits;
            }
        }
    }

    /// The next id's bits. Spread over all digits, so that the ids of one source do not look alike.
    pub fn draw(&mut self) -> u128 {
        self.0 = self.0.wrapping_add(1);
        self.0.wrapping_mul(FACTOR)
    }
}
