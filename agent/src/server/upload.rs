//! Adapts a stream of chunks to [`io::Read`] for use on a blocking thread.

use std::io;

use api::chunks::ChunkReader;
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use crate::Error;
use crate::containers::FileTask;

/// Creates a reader of a client's stream, using `chunk` to extract the data from each message. A broken stream or
/// an unexpected message is a read error, not end of file. Dropping the reader stops the transfer.
pub fn from_stream<T: Send + 'static>(
    mut stream: Streaming<T>,
    chunk: impl Fn(T) -> Option<Vec<u8>> + Send + 'static,
) -> ChunkReader {
    let (sender, upload) = ChunkReader::channel();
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
pub fn from_task(mut task: FileTask, failure: oneshot::Sender<Error>) -> ChunkReader {
    let (sender, upload) = ChunkReader::channel();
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

fn unexpected_message() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "invalid upload stream: every message after the first must be a chunk")
}

fn broken(status: &Status) -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, format!("the client's upload was interrupted: {}", status.message()))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[tokio::test]
    async fn broken_upload_is_error_not_eof() {
        let (sender, mut upload) = ChunkReader::channel();
        sender.send(Ok(b"ab".to_vec())).await.unwrap();
        sender.send(Err(broken(&Status::cancelled("gone")))).await.unwrap();
        drop(sender);
        let read = tokio::task::spawn_blocking(move || upload.read_to_end(&mut Vec::new()));
        assert_eq!(read.await.unwrap().unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
