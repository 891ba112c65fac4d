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
    fn a_reader_that_is_always_behind_gets_all_in_order_and_fills_no_memory() {
        const PIECE: usize = 10_000;
        const BEHIND: u8 = 20;
        let (mut reader, mut writer) = io::pipe().unwrap();
        rustix::fs::fcntl_setfl(&writer, rustix::fs::OFlags::NONBLOCK).unwrap();
        let mut backlog = Backlog::new();
        for number in 0..=u8::MAX {
            backlog.extend(&[number; PIECE]);
            flush(&mut backlog, &mut writer).unwrap();
            if let Some(due) = number.checked_sub(BEHIND) {
                let mut piece = [0; PIECE];
                reader.read_exact(&mut piece).unwrap();
                assert_eq!(piece, [due; PIECE]);
            }
        }
        assert!(backlog.capacity() <= 2 * PIECE * usize::from(BEHIND), "{}", backlog.capacity());
    }
}
