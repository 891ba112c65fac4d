//! Decodes a tar header block in the V7, ustar, star or GNU format, as Go's `archive/tar` does.

use std::ops::Range;

pub(super) const BLOCK: usize = 512;

pub(super) const MODE: Range<usize> = 100..108;
pub(super) const UID: Range<usize> = 108..116;
pub(super) const GID: Range<usize> = 116..124;
pub(super) const SIZE: Range<usize> = 124..136;
pub(super) const MTIME: Range<usize> = 136..148;
const CHECKSUM: Range<usize> = 148..156;
pub(super) const MAJOR: Range<usize> = 329..337;
pub(super) const MINOR: Range<usize> = 337..345;

pub(super) struct Block(pub(super) [u8; BLOCK]);

impl Block {
    pub(super) fn is_zero(&self) -> bool {
        self.0 == [0; BLOCK]
    }

    /// Accepts the sum of unsigned bytes, and the sum of signed bytes that Sun's tar wrote.
    pub(super) fn has_valid_checksum(&self) -> bool {
        let mut bytes = self.0;
        bytes[CHECKSUM].fill(b' ');

        let expected = self.number(CHECKSUM);
        expected == Some(bytes.iter().map(|byte| i64::from(*byte)).sum::<i64>())
            || expected == Some(bytes.iter().map(|byte| i64::from(*byte as i8)).sum::<i64>())
    }

    pub(super) fn type_flag(&self) -> u8 {
        self.0[156]
    }

    pub(super) fn is_gnu(&self) -> bool {
        self.0[257..].starts_with(b"ustar  \0")
    }

    pub(super) fn number(&self, field: Range<usize>) -> Option<i64> {
        number(&self.0[field])
    }

    pub(super) fn path(&self) -> Vec<u8> {
        let name = text(&self.0[..100]);
        match self.prefix() {
            [] => name.to_vec(),
            prefix => [prefix, name].join(&b'/'),
        }
    }

    pub(super) fn link(&self) -> &[u8] {
        text(&self.0[157..257])
    }

    fn prefix(&self) -> &[u8] {
        let prefix = text(&self.0[345..500]);
        if self.0[257..].starts_with(b"ustar\0") {
            let is_star = self.0.ends_with(b"tar\0");
            return if is_star { text(&self.0[345..476]) } else { prefix };
        }

        // GNU tar keeps two times here. Go before 1.8, and so old versions of Docker, wrote a prefix instead.
        let has_times = self.number(345..357).is_some() && self.number(357..369).is_some();
        if self.is_gnu() && !has_times && prefix.is_ascii() { prefix } else { &[] }
    }
}

/// Returns the bytes before the first NUL.
pub(super) fn text(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Parses a field of up to 12 bytes: padded octal digits, or a two's complement number after a set top bit. A blank
/// field is 0.
pub(super) fn number(field: &[u8]) -> Option<i64> {
    if let [first @ 0x80..=0xff, rest @ ..] = field {
        let top = i128::from(first & 0x3f) - i128::from(first & 0x40);
        return i64::try_from(rest.iter().fold(top, |value, byte| value * 256 + i128::from(*byte))).ok();
    }

    let start = field.iter().position(|byte| !matches!(byte, 0 | b' ')).unwrap_or(field.len());
    let mut digits = text(&field[start..]).trim_ascii_end().iter();
    digits.try_fold(0_i64, |value, digit| Some(value * 8 + i64::from(char::from(*digit).to_digit(8)?)))
}
