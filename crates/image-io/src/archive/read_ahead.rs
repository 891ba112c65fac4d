//! Reads ahead on a separate thread, so that decompression and the consumer of the data run in parallel.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{self, Receiver, Sender};

/// Size of one chunk passed between the threads, in bytes.
const CHUNK_SIZE: usize = 256 << 10;
/// Number of chunk buffers. This limits how far the reading thread can get ahead.
const CHUNK_COUNT: usize = 8;

/// A reader of the chunks that the read-ahead thread has filled.
pub struct ReadAhead {
    full: Receiver<io::Result<Vec<u8>>>,
    used: Sender<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

/// Reads `source` on a separate thread and passes `consume` a reader that yields the same bytes and errors. The thread
/// stops when `consume` returns.
///
/// # Errors
/// Fails if the thread cannot be spawned.
pub fn read_ahead<T>(mut source: impl Read + Send, consume: impl FnOnce(ReadAhead) -> T) -> io::Result<T> {
    let (filled, full) = mpsc::channel();
    let (used, empty) = mpsc::channel::<Vec<u8>>();
    let fill = move || {
        for mut chunk in std::iter::repeat_n(Vec::new(), CHUNK_COUNT - 1).chain(empty) {
            chunk.resize(CHUNK_SIZE, 0);
            let (count, end) = fill(&mut source, &mut chunk);
            chunk.truncate(count);
            let is_sent = filled.send(Ok(chunk)).is_ok();
            match end {
                Err(error) => return drop(filled.send(Err(error))),
                Ok(()) if count < CHUNK_SIZE || !is_sent => return,
                Ok(()) => {}
            }
        }
    };

    std::thread::scope(|scope| {
        std::thread::Builder::new().name("read-ahead".into()).spawn_scoped(scope, fill)?;
        Ok(consume(ReadAhead { full, used, current: Cursor::default() }))
    })
}

/// Reads until `chunk` is full, `source` ends or a read fails. Returns the number of bytes read and the error, if any.
fn fill(source: &mut impl Read, chunk: &mut [u8]) -> (usize, io::Result<()>) {
    let mut count = 0;
    while count < chunk.len() {
        match source.read(&mut chunk[count..]) {
            Ok(0) => break,
            Ok(more) => count += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return (count, Err(error)),
        }
    }
    (count, Ok(()))
}

impl Read for ReadAhead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let Ok(next) = self.full.recv() else { return Ok(0) };
            let used = std::mem::replace(&mut self.current, Cursor::new(next?));
            // The send fails harmlessly once the reading thread has exited.
            let _ = self.used.send(used.into_inner());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailingReader;

    impl Read for FailingReader {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("broken"))
        }
    }

    fn read_all(source: impl Read + Send) -> (Vec<u8>, io::Result<usize>) {
        let mut bytes = Vec::new();
        let end = read_ahead(source, |mut ahead| ahead.read_to_end(&mut bytes)).unwrap();
        (bytes, end)
    }

    #[test]
    fn read_ahead_preserves_order_and_reports_error_after_data() {
        for size in [0, 1, CHUNK_SIZE - 1, CHUNK_SIZE, CHUNK_SIZE + 1, 2 * CHUNK_COUNT * CHUNK_SIZE + 7] {
            let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let (read, end) = read_all(&bytes[..]);
            assert!(read == bytes, "{size}");
            assert!(end.is_ok(), "{size}");
            let (read, end) = read_all(bytes.chain(FailingReader));
            assert!(read == bytes, "{size}");
            assert!(end.is_err_and(|error| error.to_string() == "broken"), "{size}");
        }
    }

    #[test]
    fn stops_reading_when_consumer_returns() {
        let mut source = io::repeat(1).take(u64::MAX);
        read_ahead(&mut source, |mut ahead| ahead.read_exact(&mut [0; 10])).unwrap().unwrap();
        assert!(u64::MAX - source.limit() <= (CHUNK_COUNT * CHUNK_SIZE) as u64);
    }
}
