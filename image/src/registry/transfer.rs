//! Layer downloads. Concurrent pulls share one download per layer, and interrupted downloads are resumed.

use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use hyper::body::Bytes;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::AbortHandle;

use super::client::Repository;
use super::event::{Event, LayerState, Reporter};
use super::rest::Rest;
use super::shares::{Sources, shares};
use super::{Error, Result, retry};
use crate::content::ContentStore;
use crate::digest::Digest;
use crate::manifest::Descriptor;
use crate::store::Store;

/// Maximum number of chunks buffered between the network and the disk.
const AHEAD: usize = 32;
/// Number of downloaded bytes after which the count of consecutive failures is reset.
const PROGRESS: u64 = 1 << 20;
/// Maximum total number of failures for one layer, regardless of progress between them.
const FAILURES_MAX: u32 = 60;
/// Minimum interval between progress reports.
const NEWS: Duration = Duration::from_millis(100);

/// The layer downloads that are in progress.
pub struct Transfers {
    running: Mutex<HashMap<Digest, Weak<Transfer>>>,
    slots: Arc<Semaphore>,
}

/// One layer download. It is aborted when the last pull that waits for it is dropped.
struct Transfer {
    step: watch::Receiver<Step>,
    task: AbortHandle,
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state of a layer download.
#[derive(Clone, Debug)]
pub enum Step {
    Waiting,
    Downloading(u64),
    Retrying(String),
    Done,
    Failed(Arc<Mutex<Option<Error>>>),
}

impl Transfers {
    pub fn new(slots: usize) -> Transfers {
        Transfers { running: Mutex::default(), slots: Arc::new(Semaphore::new(slots)) }
    }

    /// Downloads `layer` into `store`, or joins a download of the same layer that is already in progress.
    pub async fn fetch(
        &self,
        sources: &Sources,
        store: &Arc<Store>,
        layer: &Descriptor,
        reporter: &Reporter,
    ) -> Result<()> {
        loop {
            let (transfer, own) = self.join(sources, store, layer);
            match follow(&transfer, own, layer, reporter).await {
                // A download started by another pull may have failed because of that pull's registry or credentials, so
                // try again.
                Err(_) if !own => self.forget(&layer.digest, &transfer),
                result => {
                    self.forget(&layer.digest, &transfer);
                    return result;
                }
            }
        }
    }

    fn join(&self, sources: &Sources, store: &Arc<Store>, layer: &Descriptor) -> (Arc<Transfer>, bool) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(transfer) = running.get(&layer.digest).and_then(Weak::upgrade) {
            return (transfer, false);
        }
        running.retain(|_, transfer| transfer.strong_count() > 0);
        let (sender, step) = watch::channel(Step::Waiting);
        let (sources, store, slots) = (sources.clone(), Arc::clone(store), Arc::clone(&self.slots));
        let layer = layer.clone();
        let digest = layer.digest;
        let task = tokio::spawn(async move {
            // The semaphore is never closed.
            let _slot = slots.acquire_owned().await;
            let end = match download(&sources, store, &layer, &sender).await {
                Ok(()) => Step::Done,
                Err(error) => Step::Failed(Arc::new(Mutex::new(Some(error)))),
            };
            sender.send_replace(end);
        });
        let transfer = Arc::new(Transfer { step, task: task.abort_handle() });
        running.insert(digest, Arc::downgrade(&transfer));
        (transfer, true)
    }

    /// Unregisters a download, so that the next pull of the layer starts a new one.
    fn forget(&self, digest: &Digest, transfer: &Arc<Transfer>) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if running.get(digest).is_some_and(|known| Weak::ptr_eq(known, &Arc::downgrade(transfer))) {
            running.remove(digest);
        }
    }
}

/// Reports the progress of a download until it finishes, and returns its result.
async fn follow(transfer: &Transfer, own: bool, layer: &Descriptor, reporter: &Reporter) -> Result<()> {
    let mut step = transfer.step.clone();
    let mut told: Option<Instant> = None;
    loop {
        let now = step.borrow_and_update().clone();
        match now {
            Step::Waiting => {}
            Step::Downloading(current) => {
                if told.is_none_or(|told| told.elapsed() >= NEWS) {
                    told = Some(Instant::now());
                    reporter.bytes(layer.digest, LayerState::Downloading, current, layer.size);
                }
            }
            Step::Retrying(why) => {
                let (digest, total) = (layer.digest, layer.size);
                let state = LayerState::Retrying;
                reporter.tell(Event::Layer { digest, state, current: 0, total, detail: Some(why) }).await;
            }
            Step::Done => return Ok(()),
            Step::Failed(error) => {
                // The error belongs to the pull that started the download. The other pulls retry on their own.
                let error = if own { error.lock().unwrap_or_else(PoisonError::into_inner).take() } else { None };
                return Err(error.unwrap_or(Error::Thread("downloading a layer for another pull")));
            }
        }
        if step.changed().await.is_err() {
            // The final state may have been sent just before the channel closed.
            if matches!(*step.borrow(), Step::Done | Step::Failed(_)) {
                continue;
            }
            return Err(Error::Thread("downloading a layer"));
        }
    }
}

async fn download(sources: &Sources, store: Arc<Store>, layer: &Descriptor, step: &watch::Sender<Step>) -> Result<()> {
    // Another download of this layer may have finished since the caller checked the store.
    let (looking, wanted) = (Arc::clone(&store), layer.clone());
    if tokio::task::spawn_blocking(move || looking.has_layer(&wanted)).await.unwrap_or_default() {
        return Ok(());
    }
    let expected = layer.clone();
    receive(sources, layer, step, move |pieces| store.take_blob(pieces, &expected)).await
}

/// Downloads a blob into a content store, without sharing the download with concurrent pulls.
pub async fn keep(source: &Arc<Repository>, content: &Arc<ContentStore>, blob: &Descriptor) -> Result<()> {
    let (content, digest, size) = (Arc::clone(content), blob.digest, blob.size);
    let (step, _) = watch::channel(Step::Waiting);
    let sources = Sources { whole: vec![Arc::clone(source)], ahead: Vec::new() };
    receive(&sources, blob, &step, move |pieces| content.put_expected(pieces, &digest, size)).await
}

/// Downloads `layer` and passes a reader of its bytes to `take`, which runs on a blocking thread.
async fn receive<T: Send + 'static>(
    sources: &Sources,
    layer: &Descriptor,
    step: &watch::Sender<Step>,
    take: impl FnOnce(Pieces) -> crate::Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = mpsc::channel(AHEAD);
    let taking = tokio::task::spawn_blocking(move || take(Pieces::new(receiver)));
    let sent = stream(sources, layer, &sender, step).await;
    if sent.is_ok() {
        let _ = sender.send(Piece::End).await;
    }
    drop(sender);
    let taken = taking.await.map_err(|_| Error::Thread("storing a layer"))?;
    sent?;
    Ok(taken?)
}

/// A message from the download task to the thread that writes the layer to disk.
pub enum Piece {
    Data(Bytes),
    End,
}

/// Sends all bytes of `layer` to `sender`. After a failure, resumes from the current offset with the next source. Once
/// every source has failed, waits before each retry.
async fn stream(
    sources: &Sources,
    layer: &Descriptor,
    sender: &mpsc::Sender<Piece>,
    step: &watch::Sender<Step>,
) -> Result<()> {
    // Large layers are first downloaded from several sources concurrently. The remainder is downloaded sequentially,
    // with retries.
    let mut have = shares(sources, layer, sender, step).await;
    let sources = &sources.whole;
    let (mut counted_from, mut failures, mut in_all) = (have, 0, 0);
    for (turn, repository) in (1..).zip(sources.iter().cycle()) {
        let error = match piece(repository, layer, &mut have, sender, step).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        in_all += 1;
        if have - counted_from >= PROGRESS {
            (counted_from, failures) = (have, 0);
        }
        failures += 1;
        if in_all >= FAILURES_MAX {
            return Err(error);
        }
        if turn < sources.len() {
            tracing::info!(host = repository.host(), layer = %layer.digest, %error, "failed to download the layer, trying the next source");
            continue;
        }
        if let Some(wait) = retry::outlook(failures, &error) {
            step.send_replace(Step::Retrying(format!("{error}; retrying in {} s", wait.as_secs_f64().ceil())));
        }
        retry::pause(failures, error).await?;
    }
    Err(Error::Thread("looking for a registry"))
}

/// Downloads the rest of a layer with a single request. Succeeds once all bytes have arrived or the receiver is
/// dropped.
async fn piece(
    repository: &Arc<Repository>,
    layer: &Descriptor,
    have: &mut u64,
    sender: &mpsc::Sender<Piece>,
    step: &watch::Sender<Step>,
) -> Result<()> {
    if *have == layer.size && *have > 0 {
        return Ok(());
    }
    let mut rest = Rest::of(repository, layer, *have).await?;
    while let Some(chunk) = rest.next().await? {
        *have += chunk.len() as u64;
        if *have > layer.size {
            let reason = format!("layer {} has more bytes than its manifest says", layer.digest);
            return Err(Error::Protocol { host: repository.host(), reason });
        }
        if sender.send(Piece::Data(chunk)).await.is_err() {
            return Ok(());
        }
        step.send_replace(Step::Downloading(*have));
    }
    if *have == layer.size {
        return Ok(());
    }
    let (host, what) = (repository.host(), format!("layer {}", layer.digest.short()));
    Err(Error::Broken { host, what, reason: format!("received only {have} of {} bytes", layer.size) })
}

/// A blocking reader over a channel of layer chunks. Fails if the channel closes before [`Piece::End`].
struct Pieces {
    receiver: mpsc::Receiver<Piece>,
    current: Bytes,
    ended: bool,
}

impl Pieces {
    fn new(receiver: mpsc::Receiver<Piece>) -> Pieces {
        Pieces { receiver, current: Bytes::new(), ended: false }
    }
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.ended {
            match self.receiver.blocking_recv() {
                Some(Piece::Data(data)) => self.current = data,
                Some(Piece::End) => self.ended = true,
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
                Ok(Piece::Data(data)) => self.current = data,
                Ok(Piece::End) => self.ended = true,
                // If the channel is closed, the next read reports the error.
                Err(_) => return Ok(filled),
            }
        }
    }
}
