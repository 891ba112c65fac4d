//! The Internet checksum (RFC 1071). Words are summed in host byte order, so a folded sum can be stored without byte
//! swapping.

/// Adds `bytes` to the partial sum `start`. If a packet is summed in chunks, only the last chunk may have an odd
/// length.
pub fn sum(bytes: &[u8], start: u64) -> u64 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() >= 128 && is_x86_feature_detected!("avx2") {
        let (vectors, rest) = bytes.as_chunks();
        // SAFETY: the processor has AVX2.
        return sum_words(rest, start + unsafe { sum_vectors(vectors) });
    }
    sum_words(bytes, start)
}

/// Sums 32-bit words in 64-bit AVX2 lanes, so that no carry is lost.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn sum_vectors(vectors: &[[u8; 32]]) -> u64 {
    use std::arch::x86_64::{
        _mm256_add_epi64, _mm256_and_si256, _mm256_extract_epi64, _mm256_loadu_si256, _mm256_set1_epi64x,
        _mm256_srli_epi64,
    };
    let half = _mm256_set1_epi64x(0xffff_ffff);
    let mut low = _mm256_set1_epi64x(0);
    let mut high = _mm256_set1_epi64x(0);
    for vector in vectors {
        // SAFETY: the load reads exactly the 32 bytes of `vector` and does not require alignment.
        let words = unsafe { _mm256_loadu_si256(vector.as_ptr().cast()) };
        low = _mm256_add_epi64(low, _mm256_and_si256(words, half));
        high = _mm256_add_epi64(high, _mm256_srli_epi64::<32>(words));
    }

    let all = _mm256_add_epi64(low, high);
    let first = _mm256_extract_epi64::<0>(all) + _mm256_extract_epi64::<1>(all);
    (first + _mm256_extract_epi64::<2>(all) + _mm256_extract_epi64::<3>(all)) as u64
}

fn sum_words(bytes: &[u8], start: u64) -> u64 {
    // Add four 128-bit words per iteration, because a build optimized for size does not vectorize this loop.
    let (blocks, rest) = bytes.as_chunks::<64>();
    let mut wide = 0u128;
    let mut carries = 0u64;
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

/// Folds a sum to 16 bits, without complementing it.
pub fn fold(sum: u64) -> u16 {
    let sum = (sum & 0xffff_ffff) + (sum >> 32);
    let sum = (sum & 0xffff) + (sum >> 16 & 0xffff) + (sum >> 32);
    let sum = (sum & 0xffff) + (sum >> 16);
    ((sum & 0xffff) + (sum >> 16)) as u16
}

/// Returns the sum of the TCP or UDP pseudo-header: both addresses, the protocol and the length.
pub fn pseudo_header(addresses: &[u8], protocol: u8, length: usize) -> u64 {
    let length = (length as u32).to_be_bytes();
    sum(addresses, sum(&[0, protocol, length[0], length[1], length[2], length[3]], 0))
}

/// Converts a sum to the checksum bytes to store. For UDP, zero means "no checksum" and is stored as `0xffff`.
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

    /// Computes the checksum word by word, as RFC 1071 describes.
    fn reference(bytes: &[u8]) -> u16 {
        let mut sum = 0u32;
        for pair in bytes.chunks(2) {
            sum += u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
            sum = (sum & 0xffff) + (sum >> 16);
        }
        !(sum as u16)
    }

    #[test]
    fn checksum_is_correct_for_maximum_size_packet_of_all_ones() {
        let bytes = [0xff; 65_535];
        for sum in [sum, sum_words] {
            assert_eq!(u16::from_be_bytes(finish(sum(&bytes, 0), false)), reference(&bytes));
        }
    }

    #[test]
    fn checksum_matches_reference_for_every_length() {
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
        fn chunked_checksum_matches_reference(first in proptest::collection::vec(any::<u8>(), 0..200), second: Vec<u8>) {
            let first = &first[..first.len() / 2 * 2];
            let whole = [first, &second].concat();
            let stored = finish(sum(&second, sum(first, 0)), false);
            prop_assert_eq!(u16::from_be_bytes(stored), reference(&whole));
        }
    }
}
