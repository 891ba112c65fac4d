//! Random mutation of test input. The `builder` crate includes this file in its tests too.

/// A splitmix64 generator. The same seed reproduces the same run.
pub struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    /// Returns a random number that is less than `limit`, or 0 if `limit` is 0.
    pub fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit.max(1) as u64).unwrap_or(0)
    }

    /// Applies a few random mutations: flips bits, truncates, inserts, repeats or deletes bytes, or substitutes
    /// edge-case values.
    pub fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len());
            let length = 1 + self.below(64).min(bytes.len().saturating_sub(at));
            match self.below(6) {
                0 if !bytes.is_empty() => bytes[at] ^= 1 << self.below(8),
                1 => bytes.truncate(at),
                2 => bytes.insert(at, b"\0\xff/.9\"{}"[self.below(8)]),
                3 => {
                    let block: Vec<u8> = bytes.iter().skip(at).take(length).copied().collect();
                    let to = self.below(bytes.len());
                    bytes.splice(to..to, block);
                }
                4 => drop(bytes.splice(at..(at + length).min(bytes.len()), [])),
                _ => {
                    let edge: &[u8] =
                        [&b"77777777777"[..], b"-1", b"18446744073709551616", b"../..", b"null"][self.below(5)];
                    bytes.splice(at..(at + edge.len()).min(bytes.len()), edge.iter().copied());
                }
            }
        }
        bytes
    }
}

/// Returns a generator and a number of test rounds. The seed comes from the environment variable `SEED`, and the number
/// of rounds is `count` times `FUZZ_ROUNDS`.
pub fn rounds(count: usize) -> (Random, usize) {
    let number = |name: &str, other: u64| std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(other);
    let seed = number("SEED", 1);
    let factor = usize::try_from(number("FUZZ_ROUNDS", 1)).unwrap();
    eprintln!("SEED={seed} FUZZ_ROUNDS={factor}");
    (Random(seed), count * factor)
}
