//! Adapts a stream of chunks to [`Read`] for use on a blocking thread.

use std::io::{self, Read};

use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

use crate::Error;
use crate::containers::FileTask;

/// Number of chunks buffered while waiting for the disk. When the buffer is full, the client blocks.
const CHANNEL_CAPACITY: usize = 4;

/// A blocking reader of uploaded data.
pub struct Upload {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    current: Vec<u8>,
    position: usize,
}

impl Upload {
    /// Creates a reader of a client's stream, using `chunk` to extract the data from each message. A broken stream or
    /// an unexpected message is a read error, not end of file. Dropping the reader stops the transfer.
    pub fn from_stream<T: Send + 'static>(
        mut stream: Streaming<T>,
        chunk: impl Fn(T) -> Option<Vec<u8>> + Send + 'static,
    ) -> Self {
        let (sender, upload) = Self::channel();
        tokio::spawn(async move {
            loop {
                let item = match stream.message().await {
                    Ok(None) => return,
                    Ok(Some(message)) => chunk(message).ok_or_else(unexpected_message),
                    Err(status) => Err(broken(&status)),
                };
                let is_last = item.is_err();
                if sender.send(item).await.is_err() || is_last {
                    return;
                }
            }
        });
        upload
    }

    /// Creates a reader of a file helper's output. The reader sees end of file only if the helper succeeds. Otherwise
    /// it gets the helper's error, which is also sent to `failure`.
    pub fn from_task(mut task: FileTask, failure: oneshot::Sender<Error>) -> Self {
        let (sender, upload) = Self::channel();
        tokio::spawn(async move {
            while let Some(chunk) = task.output.chunk().await {
                if sender.send(Ok(chunk)).await.is_err() {
                    return;
                }
            }
            if let Err(error) = task.process.wait().await {
                let io_error = io::Error::other(error.to_string());
                // The reader may already have been dropped.
                let _ = failure.send(error);
                let _ = sender.send(Err(io_error)).await;
            }
        });
        upload
    }

    /// Returns a sender and a reader of the sent chunks. Dropping the sender signals end of file.
    pub fn channel() -> (mpsc::Sender<io::Result<Vec<u8>>>, Self) {
        let (sender, chunks) = mpsc::channel(CHANNEL_CAPACITY);
        (sender, Self { chunks, current: Vec::new(), position: 0 })
    }
}

fn unexpected_message() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "invalid upload stream: every message after the first must be a chunk")
}

fn broken(status: &Status) -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, format!("the client's upload was interrupted: {}", status.message()))
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // An empty chunk does not mean end of file.
        while self.position == self.current.len() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.current = chunk?;
            self.position = 0;
        }
        let rest = &self.current[self.position..];
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        self.position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_are_concatenated_and_empty_chunk_is_not_eof() {
        let (sender, mut upload) = Upload::channel();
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

    #[tokio::test]
    async fn broken_upload_is_error_not_eof() {
        let (sender, mut upload) = Upload::channel();
        sender.send(Ok(b"ab".to_vec())).await.unwrap();
        sender.send(Err(broken(&Status::cancelled("gone")))).await.unwrap();
        drop(sender);
        let read = tokio::task::spawn_blocking(move || upload.read_to_end(&mut Vec::new()));
        assert_eq!(read.await.unwrap().unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
