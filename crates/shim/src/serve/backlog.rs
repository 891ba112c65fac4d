//! A ring buffer for bytes that are waiting for a slow reader. Space is reused as bytes are written, even if the reader
//! never catches up.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};

/// Bytes that have not been written yet.
pub type Backlog = VecDeque<u8>;

/// Writes as much of `backlog` as possible without blocking.
///
/// # Errors
/// Fails if the reader has closed its end.
pub fn flush(backlog: &mut Backlog, to: &mut impl Write) -> io::Result<()> {
    while !backlog.is_empty() {
        let (first, second) = backlog.as_slices();
        match to.write_vectored(&[IoSlice::new(first), IoSlice::new(second)]) {
            Ok(count) => drop(backlog.drain(..count)),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn slow_reader_gets_ordered_data_with_bounded_memory() {
        const CHUNK_SIZE: usize = 10_000;
        const LAG: u8 = 20;
        let (mut reader, mut writer) = io::pipe().unwrap();
        rustix::fs::fcntl_setfl(&writer, rustix::fs::OFlags::NONBLOCK).unwrap();
        let mut backlog = Backlog::new();
        for number in 0..=u8::MAX {
            backlog.extend(&[number; CHUNK_SIZE]);
            flush(&mut backlog, &mut writer).unwrap();
            if let Some(expected) = number.checked_sub(LAG) {
                let mut chunk = [0; CHUNK_SIZE];
                reader.read_exact(&mut chunk).unwrap();
                assert_eq!(chunk, [expected; CHUNK_SIZE]);
            }
        }
        assert!(backlog.capacity() <= 2 * CHUNK_SIZE * usize::from(LAG), "{}", backlog.capacity());
    }
}
