//! Reads a user's file or stream whole, up to a limit.

use std::io::{self, Read};

/// The limit for a file that has no smaller one, in bytes.
pub const FILE_MAX: u64 = 16 << 20;

/// Reads `source` to its end.
///
/// # Errors
/// Fails with [`io::ErrorKind::FileTooLarge`] if it has more than `limit` bytes. The caller adds the file's name.
pub fn read(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 <= limit {
        return Ok(bytes);
    }

    let size = match limit.trailing_zeros() {
        20.. => format!("{} MiB", limit >> 20),
        10.. => format!("{} KiB", limit >> 10),
        _ => format!("{limit} bytes"),
    };
    Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {size}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_beyond_the_limit_is_refused_instead_of_truncated() {
        assert_eq!(read(&b"abc"[..], 3).unwrap(), b"abc");

        for (limit, size) in [(3, "3 bytes"), (500 << 10, "500 KiB"), (1 << 20, "1 MiB")] {
            assert_eq!(read(io::repeat(0), limit).unwrap_err().to_string(), format!("it is larger than {size}"));
        }
    }
}
