//! Random mutation of test input.

use crate::random::Random;

impl Random {
    /// Applies a few random mutations: flips bits, truncates, inserts, repeats or deletes bytes, or substitutes
    /// edge-case values.
    pub fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.index(4) {
            let at = self.index(bytes.len());
            let length = 1 + self.index(64).min(bytes.len().saturating_sub(at));
            match self.index(6) {
                0 if !bytes.is_empty() => bytes[at] ^= 1 << self.index(8),
                1 => bytes.truncate(at),
                2 => bytes.insert(at, b"\0\xff/.9\"{}"[self.index(8)]),
                3 => {
                    let block: Vec<u8> = bytes.iter().skip(at).take(length).copied().collect();
                    let to = self.index(bytes.len());
                    bytes.splice(to..to, block);
                }
                4 => drop(bytes.splice(at..(at + length).min(bytes.len()), [])),
                _ => {
                    let edge: &[u8] =
                        [&b"77777777777"[..], b"-1", b"18446744073709551616", b"../..", b"null"][self.index(5)];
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
    (Random::new(seed), count * factor)
}
