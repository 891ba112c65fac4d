//! The subset of DER (X.690) that certificates and CSRs need. Pure.

/// The tag of a `SEQUENCE`.
pub const SEQUENCE: u8 = 0x30;
/// The tag of a `BIT STRING`. Its content starts with the number of unused bits.
pub const BIT_STRING: u8 = 3;
/// `ecdsa-with-SHA256` (RFC 5758, 3.2).
pub const ECDSA_SHA256: &[u8] = &[0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
/// The algorithm identifier of a `prime256v1` public key (RFC 5480, 2.1.1).
pub const P256: &[u8] =
    &[0x30, 19, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];

/// Encodes a value with the given tag, whose content is the concatenation of `parts`.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = vec![tag];
    // A length over 127 uses the long form: the number of length bytes, then the length.
    match u8::try_from(length) {
        Ok(short @ 0..0x80) => bytes.push(short),
        _ => {
            let digits: Vec<u8> = length.to_be_bytes().into_iter().skip_while(|digit| *digit == 0).collect();
            bytes.push(0x80 | digits.len() as u8);
            bytes.extend(digits);
        }
    }
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

/// Splits off the first value. Returns the complete value, its content and the remaining bytes, or `None` if the input
/// is not valid DER.
pub fn split(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (&[_, first], rest) = bytes.split_first_chunk()?;
    let (length, rest) = match first {
        0..0x80 => (usize::from(first), rest),
        _ => {
            let (digits, rest) =
                rest.split_at_checked(usize::from(first & 0x7f)).filter(|(digits, _)| !digits.is_empty())?;
            let add = |length: usize, digit: &u8| length.checked_mul(256)?.checked_add(usize::from(*digit));
            (digits.iter().try_fold(0, add)?, rest)
        }
    };
    let (content, after) = rest.split_at_checked(length)?;
    Some((&bytes[..bytes.len() - after.len()], content, after))
}

/// Splits `bytes` into consecutive values. Returns `None` if the input is not valid DER.
pub fn values(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (value, _, after) = split(bytes)?;
        all.push(value);
        bytes = after;
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn der_values_round_trip() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let content = vec![7; length];
            let both = [encode(BIT_STRING, &[&content]), encode(SEQUENCE, &[b"ab", b"c"])].concat();
            let (_, read, after) = split(&both).unwrap();
            assert_eq!((read, split(after).unwrap().1), (&*content, &b"abc"[..]));
            assert_eq!(values(&both).unwrap().len(), 2);
        }
        for bad in [&[][..], &[3], &[3, 1], &[3, 0x80], &[3, 0x81], &[3, 0x89, 1, 1, 1, 1, 1, 1, 1, 1, 1]] {
            assert_eq!(split(bad), None, "{bad:?}");
        }
    }
}
