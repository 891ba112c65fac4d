//! Reading on a thread of its own, so that uncompressing and what is done with the result each have a core.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{self, Receiver, Sender};

/// Bytes that are handed over at once.
const PIECE: usize = 256 << 10;
/// How many pieces there are, which bounds how far reading is ahead.
const PIECES: usize = 8;

/// What another thread has read.
pub(crate) struct Ahead {
    full: Receiver<io::Result<Vec<u8>>>,
    used: Sender<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

/// Gives `consume` what `source` has, and its error where it has one. When `consume` returns, reading ends, too.
///
/// # Errors
/// If no thread can be started.
pub(crate) fn read_ahead<T>(mut source: impl Read + Send, consume: impl FnOnce(Ahead) -> T) -> io::Result<T> {
    let ((filled, full), (used, empty)) = (mpsc::channel(), mpsc::channel::<Vec<u8>>());
    let fill = move || {
        for mut piece in std::iter::repeat_n(Vec::new(), PIECES - 1).chain(empty) {
            piece.resize(PIECE, 0);
            let (count, end) = fill(&mut source, &mut piece);
            piece.truncate(count);
            let is_taken = filled.send(Ok(piece)).is_ok();
            match end {
                Err(error) => return drop(filled.send(Err(error))),
                Ok(()) if count < PIECE || !is_taken => return,
                Ok(()) => {}
            }
        }
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new().name("read-ahead".into()).spawn_scoped(scope, fill)?;
        Ok(consume(Ahead { full, used, current: Cursor::default() }))
    })
}

/// How many bytes have come before the piece was full, the source at its end, or failed.
fn fill(source: &mut impl Read, piece: &mut [u8]) -> (usize, io::Result<()>) {
    let mut count = 0;
    while count < piece.len() {
        match source.read(&mut piece[count..]) {
            Ok(0) => break,
            Ok(more) => count += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return (count, Err(error)),
        }
    }
    (count, Ok(()))
}

impl Read for Ahead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let Ok(next) = self.full.recv() else { return Ok(0) };
            let used = std::mem::replace(&mut self.current, Cursor::new(next?));
            // Nobody takes it once all is read.
            let _ = self.used.send(used.into_inner());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken;

    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("broken"))
        }
    }

    fn all(source: impl Read + Send) -> (Vec<u8>, io::Result<usize>) {
        let mut bytes = Vec::new();
        let end = read_ahead(source, |mut ahead| ahead.read_to_end(&mut bytes)).unwrap();
        (bytes, end)
    }

    #[test]
    fn all_comes_in_order_and_an_error_behind_what_came_before_it() {
        for size in [0, 1, PIECE - 1, PIECE, PIECE + 1, 2 * PIECES * PIECE + 7] {
            let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let (read, end) = all(&bytes[..]);
            assert!(read == bytes && end.is_ok(), "{size}");
            let (read, end) = all(bytes.chain(Broken));
            assert!(read == bytes && end.is_err_and(|error| error.to_string() == "broken"), "{size}");
        }
    }

    #[test]
    fn a_source_without_end_is_left_when_nobody_reads_on() {
        let mut source = io::repeat(1).take(u64::MAX);
        read_ahead(&mut source, |mut ahead| ahead.read_exact(&mut [0; 10])).unwrap().unwrap();
        assert!(u64::MAX - source.limit() <= (PIECES * PIECE) as u64);
    }
}
