//! Lets concurrent pulls share one download per layer.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use image::store::Store;
use oci::Digest;
use oci::manifest::Descriptor;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;

use super::multi_source::{LayerSources, TransferState};
use super::progress::{Event, LayerState, Reporter};
use super::transfer::receive;
use super::{Error, Requester, Result};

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
