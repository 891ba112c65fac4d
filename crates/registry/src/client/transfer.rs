//! Layer downloads. Concurrent pulls share one download per layer, and interrupted downloads are resumed.

use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hyper::body::Bytes;
use image::content::ContentStore;
use image::store::Store;
use oci::Digest;
use oci::manifest::Descriptor;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::AbortHandle;

use super::multi_source::{LayerSources, download_ranges};
use super::progress::{Event, LayerState, Reporter};
use super::repository::Repository;
use super::resume::ResumedBody;
use super::{Error, Requester, Result, retry};

/// Maximum number of chunks buffered between the network and the disk.
const BUFFERED_CHUNKS: usize = 32;
/// Number of downloaded bytes after which the count of consecutive failures is reset.
const RETRY_RESET_BYTES: u64 = 1 << 20;
/// Maximum total number of failures for one layer, regardless of progress between them.
const FAILURES_MAX: u32 = 60;
/// Minimum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The layer downloads that are in progress.
///
/// Requesters share neither downloads nor slots. Otherwise a deployer's slow registry could stall everyone's pulls.
pub struct Transfers {
    running: Mutex<HashMap<Key, Weak<Transfer>>>,
    /// The number of concurrent downloads of each requester.
    slots: usize,
}

type Key = (Requester, Digest);

/// One layer download. It is aborted when the last pull that waits for it is dropped.
struct Transfer {
    state: watch::Receiver<TransferState>,
    task: AbortHandle,
    /// The slots of the requester.
    slots: Arc<Semaphore>,
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state of a layer download.
#[derive(Clone, Debug)]
pub enum TransferState {
    Waiting,
    Downloading(u64),
    Retrying(String),
    Done,
    Failed(Arc<Mutex<Option<Error>>>),
}

impl Transfers {
    pub fn new(slots: usize) -> Transfers {
        Transfers { running: Mutex::default(), slots }
    }

    /// Downloads `layer` into `store`, or joins a download of the same layer that is already in progress.
    pub async fn fetch(
        &self,
        requester: &Requester,
        sources: &LayerSources,
        store: &Arc<Store>,
        layer: &Descriptor,
        reporter: &Reporter,
    ) -> Result<()> {
        let key = (requester.clone(), layer.digest);
        loop {
            let (transfer, is_owner) = self.join(&key, sources, store, layer);
            match report_progress(&transfer, is_owner, layer, reporter).await {
                // A download started by another pull may have failed because of that pull's registry or credentials, so
                // try again.
                Err(_) if !is_owner => self.remove(&key, &transfer),
                result => {
                    self.remove(&key, &transfer);
                    return result;
                }
            }
        }
    }

    fn join(&self, key: &Key, sources: &LayerSources, store: &Arc<Store>, layer: &Descriptor) -> (Arc<Transfer>, bool) {
        let mut running = self.running.lock();
        if let Some(transfer) = running.get(key).and_then(Weak::upgrade) {
            return (transfer, false);
        }

        running.retain(|_, transfer| transfer.strong_count() > 0);
        let sibling = running.iter().filter(|(other, _)| other.0 == key.0).find_map(|(_, transfer)| transfer.upgrade());
        let slots = sibling.map_or_else(|| Arc::new(Semaphore::new(self.slots)), |other| Arc::clone(&other.slots));

        let (sender, state) = watch::channel(TransferState::Waiting);
        let sources = sources.clone();
        let store = Arc::clone(store);
        let slot = Arc::clone(&slots).acquire_owned();
        let layer = layer.clone();
        let task = tokio::spawn(async move {
            // The semaphore is never closed.
            let _slot = slot.await;
            let end = match download(&sources, store, &layer, &sender).await {
                Ok(()) => TransferState::Done,
                Err(error) => TransferState::Failed(Arc::new(Mutex::new(Some(error)))),
            };
            sender.send_replace(end);
        });

        let transfer = Arc::new(Transfer { state, task: task.abort_handle(), slots });
        running.insert(key.clone(), Arc::downgrade(&transfer));
        (transfer, true)
    }

    /// Unregisters a download, so that the next pull of the layer starts a new one.
    fn remove(&self, key: &Key, transfer: &Arc<Transfer>) {
        let mut running = self.running.lock();
        if running.get(key).is_some_and(|known| Weak::ptr_eq(known, &Arc::downgrade(transfer))) {
            running.remove(key);
        }
    }
}

/// Reports the progress of a download until it finishes, and returns its result.
async fn report_progress(transfer: &Transfer, is_owner: bool, layer: &Descriptor, reporter: &Reporter) -> Result<()> {
    let mut state_channel = transfer.state.clone();
    let mut last_report: Option<Instant> = None;
    loop {
        let now = state_channel.borrow_and_update().clone();
        match now {
            TransferState::Waiting => {}
            TransferState::Downloading(current) => {
                if last_report.is_none_or(|last_report| last_report.elapsed() >= PROGRESS_INTERVAL) {
                    last_report = Some(Instant::now());
                    reporter.bytes(layer.digest, LayerState::Downloading, current, layer.size);
                }
            }
            TransferState::Retrying(reason) => {
                let digest = layer.digest;
                let total = layer.size;
                let state = LayerState::Retrying;
                reporter.emit(Event::Layer { digest, state, current: 0, total, detail: Some(reason) }).await;
            }
            TransferState::Done => return Ok(()),
            TransferState::Failed(error) => {
                // Only the pull that started the download receives its error. The other pulls retry independently.
                let error = if is_owner { error.lock().take() } else { None };
                return Err(error.unwrap_or(Error::Internal("downloading a layer for another pull")));
            }
        }

        if state_channel.changed().await.is_err() {
            // The final state may have been sent just before the channel closed.
            if matches!(*state_channel.borrow(), TransferState::Done | TransferState::Failed(_)) {
                continue;
            }
            return Err(Error::Internal("downloading a layer"));
        }
    }
}

async fn download(
    sources: &LayerSources,
    store: Arc<Store>,
    layer: &Descriptor,
    state_channel: &watch::Sender<TransferState>,
) -> Result<()> {
    // Another download of this layer may have finished since the caller checked the store.
    let lookup_store = Arc::clone(&store);
    let wanted = layer.clone();
    if tokio::task::spawn_blocking(move || lookup_store.has_layer(&wanted)).await.unwrap_or_default() {
        return Ok(());
    }
    let expected = layer.clone();
    receive(sources, layer, state_channel, move |reader| store.ingest_blob(reader, &expected)).await
}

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
async fn receive<T: Send + 'static>(
    sources: &LayerSources,
    layer: &Descriptor,
    state_channel: &watch::Sender<TransferState>,
    consume: impl FnOnce(ChunkReader) -> image::Result<T> + Send + 'static,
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

/// A message from the download task to the thread that writes the layer to disk.
pub enum LayerChunk {
    Data(Bytes),
    End,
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
struct ChunkReader {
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
