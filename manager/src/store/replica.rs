//! The state machine that Raft applies entries to, and the published copy of its state that readers use.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;

use crate::raft::{Applied, Replica, Reply};
use crate::state::codec::CodecError;
use crate::state::{self, State, codec};

/// Maximum pause between two state change notifications, in milliseconds. After a notification, the store pauses 1 ms
/// for each change that the notification covered, so that watchers handle changes in batches under heavy write load.
const MAX_NOTIFY_PAUSE_MS: u64 = 10;

/// Forwards state versions to watchers at a limited rate, until the sender of `versions` is dropped.
pub async fn forward_versions(mut versions: watch::Receiver<u64>, version_tx: watch::Sender<u64>) {
    while versions.changed().await.is_ok() {
        let version = *versions.borrow_and_update();
        let changes = version.abs_diff(version_tx.send_replace(version));
        tokio::time::sleep(Duration::from_millis(changes.min(MAX_NOTIFY_PAUSE_MS))).await;
    }
}

/// The latest state, published for readers.
#[derive(Default)]
pub struct PublishedState {
    state: RwLock<Arc<State>>,
    version: watch::Sender<u64>,
}

impl PublishedState {
    pub fn state(&self) -> Arc<State> {
        self.state.read().clone()
    }

    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    fn publish(&self, state: Arc<State>) {
        let version = state.version;
        *self.state.write() = state;
        self.version.send_if_modified(|before| std::mem::replace(before, version) != version);
    }
}

/// The Raft state machine that owns the cluster state. Only Raft modifies the state.
pub struct StateReplica {
    state: Arc<State>,
    shared: Arc<PublishedState>,
    /// The feature level that this manager supports.
    level: u32,
}

impl StateReplica {
    pub fn new(shared: Arc<PublishedState>, level: u32) -> Self {
        Self { state: Arc::default(), shared, level }
    }
}

impl Replica for StateReplica {
    fn apply(&mut self, _index: u64, entry: &[u8]) -> Result<Reply, CodecError> {
        codec::check_entry(self.level, entry)?;
        let entry = codec::decode_entry(entry)?;
        let before = self.state.clone();
        let events = match state::next_state(&before, &entry) {
            Ok(Some((next, events))) => {
                self.state = Arc::new(next);
                self.shared.publish(self.state.clone());
                events
            }
            Ok(None) => Vec::new(),
            Err(refusal) => return Ok(Reply::Rejected(refusal)),
        };
        Ok(Reply::Applied(Box::new(Applied { before, after: self.state.clone(), events })))
    }

    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync> {
        let state = self.state.clone();
        Arc::new(move || codec::encode_state(&state))
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), CodecError> {
        codec::check_state(self.level, state)?;
        self.state = Arc::new(codec::decode_state(state)?);
        self.shared.publish(self.state.clone());
        Ok(())
    }
}
