//! Connects blocking readers and writers to the chunks of a streaming RPC. Use them on a blocking thread.

use std::io::{self, BufRead, BufWriter, Cursor, Read, Write};

use tokio::sync::mpsc;

/// The maximum size of a written chunk, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// The number of chunks that can wait for a reader before the sender has to wait.
const QUEUE_CAPACITY: usize = 4;

/// A part of a stream, or the error that ended it.
pub type Chunk = io::Result<Vec<u8>>;

/// Reads the chunks of a channel. The file ends when the sender is dropped.
#[derive(Debug)]
pub struct ChunkReader {
    chunks: mpsc::Receiver<Chunk>,
    current: Cursor<Vec<u8>>,
}

impl ChunkReader {
    /// Creates a reader of `chunks`.
    pub fn new(chunks: mpsc::Receiver<Chunk>) -> Self {
        Self { chunks, current: Cursor::default() }
    }

    /// Returns a sender, and a reader of the chunks that it sends.
    pub fn channel() -> (mpsc::Sender<Chunk>, Self) {
        let (sender, chunks) = mpsc::channel(QUEUE_CAPACITY);
        (sender, Self::new(chunks))
    }
}

impl BufRead for ChunkReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        // An empty chunk does not mean end of file.
        while self.current.fill_buf()?.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { break };
            self.current = Cursor::new(chunk?);
        }
        self.current.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.current.consume(count);
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.current.read(buffer)
    }
}

/// Returns a writer that collects its data into chunks, and sends `message(chunk)` for each.
pub fn writer<T>(sender: mpsc::Sender<T>, message: fn(Vec<u8>) -> T) -> BufWriter<impl Write> {
    BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter { sender, message })
}

struct ChunkWriter<T> {
    sender: mpsc::Sender<T>,
    message: fn(Vec<u8>) -> T,
}

impl<T> Write for ChunkWriter<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_BYTES);
        match self.sender.blocking_send((self.message)(bytes[..count].to_vec())) {
            Ok(()) => Ok(count),
            Err(_) => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the receiver disconnected")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_are_concatenated_and_empty_chunk_is_not_eof() {
        let (sender, mut upload) = ChunkReader::channel();
        let reader = tokio::task::spawn_blocking(move || {
            let mut all = Vec::new();
            upload.read_to_end(&mut all).map(|_| all)
        });
        for chunk in [&b"ab"[..], b"", b"cdefg"] {
            sender.send(Ok(chunk.to_vec())).await.unwrap();
        }
        drop(sender);
        assert_eq!(reader.await.unwrap().unwrap(), b"abcdefg");
    }

    #[test]
    fn writer_limits_chunks_and_fails_without_a_receiver() {
        let (sender, mut sizes) = mpsc::channel(4);
        let mut out = writer(sender, |chunk| chunk.len());
        out.write_all(&vec![0; CHUNK_BYTES + 1]).unwrap();
        out.write_all(b"a").unwrap();
        out.write_all(b"b").unwrap();
        out.flush().unwrap();
        assert_eq!(sizes.try_recv(), Ok(CHUNK_BYTES));
        assert_eq!(std::iter::from_fn(|| sizes.try_recv().ok()).sum::<usize>(), 3);

        drop(sizes);
        out.write_all(b"c").unwrap();
        assert_eq!(out.flush().unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
