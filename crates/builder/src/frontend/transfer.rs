//! Connects streams to the blocking code that reads and writes temporary files.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use api::chunks::ChunkReader;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};

use crate::client::{BuildContext, Error, Fetcher, Result};

/// How long the sender of an archive may pause.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// A file that arrives in pieces.
pub type Chunks = BoxStream<'static, io::Result<Vec<u8>>>;

/// Converts a stream of messages, from each of which `data` takes the bytes.
pub fn chunks<T: 'static, E: Display>(
    messages: impl Stream<Item = Result<T, E>> + Send + 'static,
    data: fn(T) -> Vec<u8>,
) -> Chunks {
    messages.map(move |message| message.map(data).map_err(|error| io::Error::other(error.to_string()))).boxed()
}

/// Runs `work` on a thread that may block.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::input)?
}

/// Stores an archive, which may be compressed, in an anonymous file. Its paths are never used on this host.
pub async fn receive_archive(mut chunks: Chunks, fetcher: &Fetcher) -> Result<BuildContext> {
    let (sender, upload) = ChunkReader::channel();
    let fetcher = fetcher.clone();
    let forward = async move {
        let stalled = |_| Error::Input(format!("received no data of the archive for {} s", IDLE_TIMEOUT.as_secs()));
        while let Some(chunk) = tokio::time::timeout(IDLE_TIMEOUT, chunks.next()).await.map_err(stalled)? {
            // The reader stops before the padding at the end, which the sender must still be able to write.
            let _ = sender.send(Ok(chunk.map_err(Error::file("receive", "the archive"))?)).await;
        }
        Ok(())
    };

    let read = blocking(move || BuildContext::from_archive(upload, &fetcher));
    Ok(tokio::try_join!(forward, read)?.1)
}
