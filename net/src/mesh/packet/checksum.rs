//! The Internet checksum (RFC 1071), over words in the host's byte order: folded sums are stored as they are.

/// Adds bytes of a packet to a sum. Only the last piece of several may be of odd length.
pub fn sum(bytes: &[u8], start: u64) -> u64 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() >= 128 && is_x86_feature_detected!("avx2") {
        let (vectors, rest) = bytes.as_chunks();
        // SAFETY: the processor has AVX2.
        return sum_words(rest, start + unsafe { sum_vectors(vectors) });
    }
    sum_words(bytes, start)
}

/// Adds halves of words in lanes of a whole one, where no carry is lost.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn sum_vectors(vectors: &[[u8; 32]]) -> u64 {
    use std::arch::x86_64::{
        _mm256_add_epi64, _mm256_and_si256, _mm256_extract_epi64, _mm256_loadu_si256, _mm256_set1_epi64x,
        _mm256_srli_epi64,
    };
    let (half, mut low, mut high) = (_mm256_set1_epi64x(0xffff_ffff), _mm256_set1_epi64x(0), _mm256_set1_epi64x(0));
    for vector in vectors {
        // SAFETY: it reads these 32 bytes, however they are aligned.
        let words = unsafe { _mm256_loadu_si256(vector.as_ptr().cast()) };
        low = _mm256_add_epi64(low, _mm256_and_si256(words, half));
        high = _mm256_add_epi64(high, _mm256_srli_epi64::<32>(words));
    }
    let all = _mm256_add_epi64(low, high);
    let first = _mm256_extract_epi64::<0>(all) + _mm256_extract_epi64::<1>(all);
    (first + _mm256_extract_epi64::<2>(all) + _mm256_extract_epi64::<3>(all)) as u64
}

fn sum_words(bytes: &[u8], start: u64) -> u64 {
    // What is linked for size has no loop widened for it: so the words are the widest there are, and four are added in a turn.
    let (blocks, rest) = bytes.as_chunks::<64>();
    let (mut wide, mut carries) = (0u128, 0u64);
    for block in blocks {
        for word in block.as_chunks::<16>().0 {
            let (next, carry) = wide.overflowing_add(u128::from_ne_bytes(*word));
            wide = next;
            carries += u64::from(carry);
        }
    }
    let halves = |word: u64| (word & 0xffff_ffff) + (word >> 32);
    let (words, rest) = rest.as_chunks::<8>();
    let words: u64 = words.iter().map(|word| halves(u64::from_ne_bytes(*word))).sum();
    let (pairs, last) = rest.as_chunks::<2>();
    let pairs: u64 = pairs.iter().map(|pair| u64::from(u16::from_ne_bytes(*pair))).sum();
    let last = last.first().map_or(0, |byte| u16::from_ne_bytes([*byte, 0]));
    start + halves(wide as u64) + halves((wide >> 64) as u64) + carries + words + pairs + u64::from(last)
}

/// Folds a sum to sixteen bits, not complemented.
pub fn fold(sum: u64) -> u16 {
    let sum = (sum & 0xffff_ffff) + (sum >> 32);
    let sum = (sum & 0xffff) + (sum >> 16 & 0xffff) + (sum >> 32);
    let sum = (sum & 0xffff) + (sum >> 16);
    ((sum & 0xffff) + (sum >> 16)) as u16
}

/// What a transport's checksum covers besides its own bytes: both addresses, protocol and length.
pub fn pseudo_header(addresses: &[u8], protocol: u8, length: usize) -> u64 {
    let length = (length as u32).to_be_bytes();
    sum(addresses, sum(&[0, protocol, length[0], length[1], length[2], length[3]], 0))
}

/// The checksum to store for a sum; UDP has no zero, which means none.
pub fn finish(sum: u64, is_udp: bool) -> [u8; 2] {
    match !fold(sum) {
        0 if is_udp => [0xff; 2],
        checksum => checksum.to_ne_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// As the RFC says it, word by word.
    fn reference(bytes: &[u8]) -> u16 {
        let mut sum = 0u32;
        for pair in bytes.chunks(2) {
            sum += u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
            sum = (sum & 0xffff) + (sum >> 16);
        }
        !(sum as u16)
    }

    #[test]
    fn no_carry_is_lost_in_the_longest_packet() {
        let bytes = [0xff; 65_535];
        for sum in [sum, sum_words] {
            assert_eq!(u16::from_be_bytes(finish(sum(&bytes, 0), false)), reference(&bytes));
        }
    }

    #[test]
    fn every_length_is_summed_whole() {
        let bytes: Vec<u8> = (1..=255).rev().cycle().take(1500).collect();
        for length in 0..=bytes.len() {
            let bytes = &bytes[..length];
            for sum in [sum, sum_words] {
                assert_eq!(u16::from_be_bytes(finish(sum(bytes, 0), false)), reference(bytes), "{length}");
            }
        }
    }

    proptest! {
        #[test]
        fn it_is_the_sum_of_the_rfc(first in proptest::collection::vec(any::<u8>(), 0..200), second: Vec<u8>) {
            let first = &first[..first.len() / 2 * 2];
            let whole = [first, &second].concat();
            let stored = finish(sum(&second, sum(first, 0)), false);
            prop_assert_eq!(u16::from_be_bytes(stored), reference(&whole));
        }
    }
}
