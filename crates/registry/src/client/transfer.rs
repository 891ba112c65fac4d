//! Downloads a blob, and resumes after interruptions.

use std::io::{self, Read};
use std::sync::Arc;

use hyper::body::Bytes;
use image_io::content::ContentStore;
use oci::manifest::Descriptor;
use tokio::sync::{mpsc, watch};

use super::multi_source::{LayerChunk, LayerSources, TransferState, download_ranges};
use super::repository::Repository;
use super::resume::ResumedBody;
use super::{Error, Result, retry};

/// Maximum number of chunks buffered between the network and the disk.
const BUFFERED_CHUNKS: usize = 32;
/// Number of downloaded bytes after which the count of consecutive failures is reset.
const RETRY_RESET_BYTES: u64 = 1 << 20;
/// Maximum total number of failures for one layer, regardless of progress between them.
const FAILURES_MAX: u32 = 60;

/// Downloads a blob into a content store, without sharing the download with concurrent pulls.
pub async fn download_blob(source: &Arc<Repository>, content: &Arc<ContentStore>, blob: &Descriptor) -> Result<()> {
    let content = Arc::clone(content);
    let digest = blob.digest;
    let size = blob.size;
    let (state_channel, _) = watch::channel(TransferState::Waiting);
    let sources = LayerSources { complete: vec![Arc::clone(source)], partial: Vec::new() };
    receive(&sources, blob, &state_channel, move |reader| content.put_expected(reader, &digest, size)).await
}

/// Downloads `layer` and passes a reader of its bytes to `consume`, which runs on a blocking thread.
pub async fn receive<T: Send + 'static>(
    sources: &LayerSources,
    layer: &Descriptor,
    state_channel: &watch::Sender<TransferState>,
    consume: impl FnOnce(ChunkReader) -> image_io::Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let consumer = tokio::task::spawn_blocking(move || consume(ChunkReader::new(receiver)));
    let sent = stream(sources, layer, &sender, state_channel).await;
    if sent.is_ok() {
        let _ = sender.send(LayerChunk::End).await;
    }
    drop(sender);
    let consumed = consumer.await.map_err(|_| Error::Internal("storing a layer"))?;
    sent?;
    Ok(consumed?)
}

/// Sends all bytes of `layer` to `sender`. After a failure, resumes from the current offset with the next source. Once
/// every source has failed, waits before each retry.
async fn stream(
    sources: &LayerSources,
    layer: &Descriptor,
    sender: &mpsc::Sender<LayerChunk>,
    state_channel: &watch::Sender<TransferState>,
) -> Result<()> {
    // Large layers are first downloaded from several sources concurrently. The remainder is downloaded sequentially,
    // with retries.
    let mut have = download_ranges(sources, layer, sender, state_channel).await;
    let sources = &sources.complete;
    let mut counted_from = have;
    let mut failures = 0;
    let mut total_failures = 0;
    for (attempt, repository) in (1..).zip(sources.iter().cycle()) {
        let error = match download_remainder(repository, layer, &mut have, sender, state_channel).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        total_failures += 1;
        if have - counted_from >= RETRY_RESET_BYTES {
            (counted_from, failures) = (have, 0);
        }

        failures += 1;
        if total_failures >= FAILURES_MAX {
            return Err(error);
        }

        if attempt < sources.len() {
            tracing::info!(host = repository.host(), layer = %layer.digest, %error, "failed to download the layer, trying the next source");
            continue;
        }

        if let Some(wait) = retry::max_delay(failures, repository.blob_attempts(), &error) {
            state_channel
                .send_replace(TransferState::Retrying(format!("{error}; retrying in {} s", wait.as_secs_f64().ceil())));
        }
        retry::wait_before_retry(failures, repository.blob_attempts(), error).await?;
    }
    Err(Error::no_source_for_layer(&layer.digest))
}

/// Downloads the rest of a layer with a single request. Succeeds once all bytes have arrived or the receiver is
/// dropped.
async fn download_remainder(
    repository: &Arc<Repository>,
    layer: &Descriptor,
    have: &mut u64,
    sender: &mpsc::Sender<LayerChunk>,
    state_channel: &watch::Sender<TransferState>,
) -> Result<()> {
    if *have == layer.size && *have > 0 {
        return Ok(());
    }

    let mut body = ResumedBody::request(repository, layer, *have).await?;
    while let Some(chunk) = body.next().await? {
        *have += chunk.len() as u64;
        if *have > layer.size {
            let reason = format!("layer {} has more bytes than its manifest says", layer.digest);
            return Err(Error::Protocol { host: repository.host(), reason });
        }
        if sender.send(LayerChunk::Data(chunk)).await.is_err() {
            return Ok(());
        }
        state_channel.send_replace(TransferState::Downloading(*have));
    }

    if *have == layer.size {
        return Ok(());
    }

    let host = repository.host();
    let what = format!("layer {}", layer.digest.short());
    Err(Error::Interrupted { host, what, reason: format!("received only {have} of {} bytes", layer.size) })
}

/// A blocking reader over a channel of layer chunks. Fails if the channel closes before [`LayerChunk::End`].
pub struct ChunkReader {
    receiver: mpsc::Receiver<LayerChunk>,
    current: Bytes,
    ended: bool,
}

impl ChunkReader {
    fn new(receiver: mpsc::Receiver<LayerChunk>) -> ChunkReader {
        ChunkReader { receiver, current: Bytes::new(), ended: false }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.ended {
            match self.receiver.blocking_recv() {
                Some(LayerChunk::Data(data)) => self.current = data,
                Some(LayerChunk::End) => self.ended = true,
                None => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the download was interrupted")),
            }
        }

        // Also copy the chunks that are already queued: network chunks are small, and large disk writes are more
        // efficient.
        let mut filled = 0;
        loop {
            let count = self.current.len().min(buffer.len() - filled);
            buffer[filled..filled + count].copy_from_slice(&self.current.split_to(count));
            filled += count;
            if filled == buffer.len() || self.ended {
                return Ok(filled);
            }

            match self.receiver.try_recv() {
                Ok(LayerChunk::Data(data)) => self.current = data,
                Ok(LayerChunk::End) => self.ended = true,
                // If the channel is closed, the next read reports the error.
                Err(_) => return Ok(filled),
            }
        }
    }
}
