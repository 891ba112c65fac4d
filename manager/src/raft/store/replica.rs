//! The state machine that Raft applies entries to, and the published copy of its state that readers use.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::raft::migration::{self, Format1};
use crate::raft::{Replica, Reply};
use crate::state::codec::{CodecError, EntryHeader};
use crate::state::{State, codec};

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

/// What a replica has applied.
#[derive(Clone, Default)]
pub struct Published {
    pub state: Arc<State>,
    /// While the log has format 1, the state from which `state` was converted.
    pub format1: Option<Format1>,
}

impl Published {
    /// Returns the format of the log.
    pub fn format(&self) -> u32 {
        if self.format1.is_some() { migration::FORMAT_1 } else { codec::FORMAT }
    }

    /// Encodes the state in the format of the log, which every manager can read.
    pub fn encode(&self) -> Vec<u8> {
        self.format1.as_ref().map_or_else(|| codec::encode_state(&self.state), Format1::encode)
    }
}

/// The latest state, published for readers.
#[derive(Default)]
pub struct PublishedState {
    published: RwLock<Published>,
    version: watch::Sender<u64>,
    /// The entry that this manager has proposed last.
    expected: Mutex<Option<Recorded>>,
}

impl PublishedState {
    pub fn state(&self) -> Arc<State> {
        self.published.read().state.clone()
    }

    pub fn published(&self) -> Published {
        self.published.read().clone()
    }

    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Saves the leader's replica from applying an entry a second time.
    pub fn expect(&self, recorded: Recorded) {
        *self.expected.lock() = Some(recorded);
    }

    fn publish(&self, published: Published) {
        let version = published.state.version;
        // Free the previous state after the lock.
        let _previous = std::mem::replace(&mut *self.published.write(), published);
        self.version.send_if_modified(|before| std::mem::replace(before, version) != version);
    }
}

/// The Raft state machine that owns the cluster state. Only Raft modifies the state.
pub struct StateReplica {
    /// Entries of format 1 only advance `format1`. `state` follows in [`Replica::settle`].
    current: Published,
    shared: Arc<PublishedState>,
}

impl StateReplica {
    pub fn new(shared: Arc<PublishedState>) -> Self {
        Self { current: Published::default(), shared }
    }

    fn version(&self) -> u64 {
        self.current.format1.as_ref().map_or(self.current.state.version, Format1::version)
    }

    fn apply_format1(&mut self, entry: &[u8]) -> Result<Reply, CodecError> {
        // A manager that was demoted for the switch may lead once more before it stops.
        if self.current.format1.is_none() && self.version() > 0 {
            return Ok(Reply::Skipped);
        }

        let mut replayed = self.current.format1.clone().unwrap_or_default();
        replayed.apply(entry)?;
        self.current.format1 = Some(replayed).filter(|replayed| replayed.version() > 0);
        Ok(Reply::Applied)
    }
}

impl Replica for StateReplica {
    fn apply(&mut self, entry: &[u8]) -> Result<Reply, CodecError> {
        let header = EntryHeader::read(entry)?;
        if header.format == migration::FORMAT_1 {
            return self.apply_format1(entry);
        }

        codec::check_format(header.format)?;
        // The leader has decided on a state that another entry has changed since.
        if header.base_version != self.version() {
            return Ok(Reply::Skipped);
        }

        let mut reply = Reply::Applied;
        if let Some(format1) = &self.current.format1 {
            self.current.state = Arc::new(migration::switch(format1, &header.format1_digest)?);
            reply = Reply::Converted;
        }

        let expected = self.shared.expected.lock().take().filter(|expected| *expected.entry == *entry);
        let state = match expected {
            Some(expected) => expected.state,
            None => Arc::new(codec::apply_entry(&self.current.state, entry)?),
        };

        self.current = Published { state, format1: None };
        self.shared.publish(self.current.clone());
        Ok(reply)
    }

    fn is_settled(&self) -> bool {
        self.version() == self.current.state.version
    }

    fn settle(&mut self) -> Result<(), CodecError> {
        if let Some(format1) = &self.current.format1 {
            self.current.state = Arc::new(migration::decode_state(&format1.encode())?);
            self.shared.publish(self.current.clone());
        }
        Ok(())
    }

    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync> {
        let current = self.current.clone();
        Arc::new(move || current.encode())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), CodecError> {
        let state = Arc::new(migration::decode_state(snapshot)?);
        let is_format1 = codec::format_of_state(snapshot)? == migration::FORMAT_1;
        let format1 = is_format1.then(|| Format1::decode(snapshot)).transpose()?;

        self.current = Published { state, format1 };
        self.shared.publish(self.current.clone());
        Ok(())
    }
}

/// An encoded log entry, and the state that every manager gets by applying it.
pub struct Recorded {
    pub entry: Arc<[u8]>,
    pub state: Arc<State>,
}
