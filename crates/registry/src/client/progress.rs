//! Progress events of a pull or push.

use oci::Digest;
use tokio::sync::mpsc;

/// A progress event of a pull or push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A status line for the user.
    Message(String),
    /// The manifest was found, and the pull of its content begins.
    Pulling { repository: String, tag_or_digest: String },
    /// The hosts (`host[:port]`) from which the content is about to be requested.
    Sources(Vec<String>),
    /// The progress of one layer.
    Layer {
        /// Digest of the layer's blob.
        digest: Digest,
        state: LayerState,
        /// Bytes transferred so far.
        current: u64,
        /// Total size in bytes.
        total: u64,
        /// Extra information, such as the repository that the layer was mounted from or the reason for a retry.
        detail: Option<String>,
    },
    /// The pull or push of one tag has finished.
    Done(TransferResult),
}

/// The result of pulling or pushing one tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferResult {
    /// The canonical reference, with its tag or digest.
    pub reference: String,
    /// Digest of the manifest or index.
    pub digest: Digest,
    /// Whether the reference now points to a different image.
    pub changed: bool,
    /// The image ID.
    pub id: Digest,
    /// Size of the manifest in bytes.
    pub size: u64,
}

/// The transfer state of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayerState {
    Preparing,
    Waiting,
    Downloading,
    Downloaded,
    Extracting,
    Pulled,
    Exists,
    Pushing,
    Pushed,
    Mounted,
    Retrying,
}

/// Sends progress events. Closing the receiver does not stop the transfer. To cancel the transfer, drop its future.
#[derive(Clone)]
pub struct Reporter(mpsc::Sender<Event>);

impl Reporter {
    /// Creates a reporter that sends to `events`.
    pub fn new(events: mpsc::Sender<Event>) -> Reporter {
        Reporter(events)
    }

    /// Sends an event, waiting if the channel is full.
    pub async fn emit(&self, event: Event) {
        let _ = self.0.send(event).await;
    }

    pub(super) async fn layer(&self, digest: Digest, state: LayerState, total: u64) {
        self.emit(Event::Layer { digest, state, current: 0, total, detail: None }).await;
    }

    /// Reports the byte progress of a layer. The event is dropped if the channel is full.
    pub(super) fn bytes(&self, digest: Digest, state: LayerState, current: u64, total: u64) {
        let _ = self.0.try_send(Event::Layer { digest, state, current, total, detail: None });
    }
}
