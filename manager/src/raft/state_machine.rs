//! openraft state machine adapter: applies entries to a [`Replica`] and writes its snapshots.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::runtime::run_blocking;
use super::snapshot::{SnapshotFile, SnapshotStore};
use super::types::{LogId, Payload, SnapshotMeta, StoredMembership, Types};
use super::{Replica, Reply};
use crate::error::Error;

/// Delay before retrying a snapshot write that failed because the disk is full.
const FULL_DISK_RETRY: Duration = Duration::from_secs(5);
/// A snapshot is postponed until the entries logged since the previous snapshot total this many times that snapshot's
/// size. This keeps snapshotting a fixed share of the work, however large the state grows (Ongaro, "Consensus: Bridging
/// Theory and Practice", 5.1.2).
const EXPANSION_FACTOR: usize = 4;
/// Snapshots of a state up to this size, in bytes, are cheap and are never postponed.
const SMALL_STATE_BYTES: usize = 256 << 10;
/// Bytes of entries that are applied in a row on Raft's own thread. The entry that exceeds the limit is applied on
/// another thread, so that heartbeats continue. Small writes avoid that thread switch.
const INLINE_BYTES: usize = 16 << 10;
/// Bytes of entries between two checkpoints. See [`StateMachine::checkpoints`].
pub const CHECKPOINT_BYTES: usize = 16 << 20;

/// Adapts a [`Replica`] to openraft's state machine interface.
pub struct StateMachine {
    replica: Arc<Mutex<Box<dyn Replica>>>,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Arc<SnapshotStore>,
    /// Size in bytes of the state in the last snapshot.
    snapshot_bytes: Arc<AtomicUsize>,
    /// Total size in bytes of the entries applied since the last snapshot.
    logged_bytes: usize,
    checkpoint: watch::Sender<u64>,
    bytes_since_checkpoint: usize,
    /// The index up to which the log is replayed at startup, when the replica has no readers.
    replayed_to: u64,
}

impl StateMachine {
    pub fn new(replica: Box<dyn Replica>, snapshots: Arc<SnapshotStore>, replayed_to: u64) -> Self {
        Self {
            replica: Arc::new(Mutex::new(replica)),
            applied: None,
            membership: StoredMembership::default(),
            snapshots,
            snapshot_bytes: Arc::default(),
            logged_bytes: 0,
            checkpoint: watch::Sender::new(0),
            bytes_since_checkpoint: 0,
            replayed_to,
        }
    }

    /// Returns a watch that receives the applied log index after every [`CHECKPOINT_BYTES`] of entries, and after a
    /// change of format.
    pub fn checkpoints(&self) -> watch::Receiver<u64> {
        self.checkpoint.subscribe()
    }

    fn count_applied(&mut self, index: u64, bytes: usize) {
        self.logged_bytes = self.logged_bytes.saturating_add(bytes);
        self.bytes_since_checkpoint += bytes;
        if self.bytes_since_checkpoint >= CHECKPOINT_BYTES {
            self.bytes_since_checkpoint = 0;
            self.checkpoint.send_replace(index);
        }
    }
}

/// A point-in-time copy of the state, ready to be written as a snapshot.
pub struct SnapshotBuilder {
    state: Arc<dyn Fn() -> Vec<u8> + Send + Sync>,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Arc<SnapshotStore>,
}

impl SnapshotBuilder {
    async fn write(&self) -> Result<SnapshotFile, Error> {
        let state = self.state.clone();
        let applied = self.applied;
        let membership = self.membership.clone();
        let snapshots = self.snapshots.clone();
        // Encoding and fsync are slow for a large state and must not delay applying entries.
        let written = run_blocking(move || snapshots.write_if_newer(applied, &membership, &state())).await;
        written.map_err(|error| Error::Stopped { reason: format!("failed to write a raft snapshot: {error}") })?
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, SnapshotFile>, io::Error> {
        loop {
            match self.write().await {
                Ok(snapshot) => {
                    let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
                    return Ok(SnapshotOf::<Types, SnapshotFile> { meta, snapshot });
                }
                // Returning an error would stop Raft permanently. Let the log grow without a snapshot for now.
                Err(error) if error.is_full_disk() => {
                    tracing::warn!(%error, "raft snapshot postponed: disk is full");
                    Types::sleep(FULL_DISK_RETRY).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut inline_bytes = 0;
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let index = entry.log_id.index;
            let reply = match entry.payload {
                Payload::Blank => Reply::Skipped,
                Payload::Normal(proposal) => {
                    let replica = self.replica.clone();
                    let bytes = proposal.0.len();
                    let apply = move || replica.lock().apply(&proposal.0);
                    inline_bytes += bytes;
                    let applied = if inline_bytes <= INLINE_BYTES {
                        apply()
                    } else {
                        inline_bytes = 0;
                        run_blocking(apply).await.map_err(|error| io::Error::other(error.to_string()))?
                    };

                    self.count_applied(index, bytes);
                    // Never skip an entry that cannot be decoded. Stop this manager instead.
                    applied.map_err(|reason| io::Error::other(Error::UnknownEntry { index, reason }))?
                }
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Reply::Skipped
                }
            };

            if reply == Reply::Converted {
                self.logged_bytes = usize::MAX;
                self.checkpoint.send_replace(index);
            }

            self.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }

        let index = self.applied.map_or(0, |id| id.index);
        if index >= self.replayed_to && !self.replica.lock().is_settled() {
            let replica = self.replica.clone();
            let settled = run_blocking(move || replica.lock().settle()).await;
            let settled = settled.map_err(|error| io::Error::other(error.to_string()))?;
            settled.map_err(|reason| io::Error::other(Error::UnknownEntry { index, reason }))?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let is_due =
            self.logged_bytes / EXPANSION_FACTOR + SMALL_STATE_BYTES >= self.snapshot_bytes.load(Ordering::Relaxed);
        if force || is_due { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let (frozen, size) = (self.replica.lock().freeze(), self.snapshot_bytes.clone());
        let measured = move || {
            let state = frozen();
            size.store(state.len(), Ordering::Relaxed);
            state
        };

        self.logged_bytes = 0;
        SnapshotBuilder {
            state: Arc::new(measured),
            applied: self.applied,
            membership: self.membership.clone(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> Result<(), io::Error> {
        let replica = self.replica.clone();
        let snapshots = self.snapshots.clone();
        let last = meta.last_log_id;
        let membership = meta.last_membership.clone();
        let install = move || {
            let state = snapshot.read()?;
            let index = last.map_or(0, |id| id.index);
            replica.lock().restore(&state).map_err(|reason| Error::UnknownEntry { index, reason })?;
            snapshots.write_if_newer(last, &membership, &state).map(|_| state.len())
        };

        let installed = run_blocking(install).await.map_err(|error| io::Error::other(error.to_string()))?;
        (self.snapshot_bytes, self.logged_bytes) = (Arc::new(installed.map_err(io::Error::other)?.into()), 0);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, SnapshotFile>>, io::Error> {
        let current = self.snapshots.current().map_err(io::Error::other)?;
        Ok(current.map(|(meta, snapshot)| SnapshotOf::<Types, SnapshotFile> { meta, snapshot }))
    }
}
