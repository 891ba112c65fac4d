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

/// Adapts a [`Replica`] to openraft's state machine interface.
pub struct StateMachine {
    replica: Box<dyn Replica>,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Arc<SnapshotStore>,
    /// Size in bytes of the state in the last snapshot.
    snapshot_bytes: Arc<AtomicUsize>,
    /// Total size in bytes of the entries applied since the last snapshot.
    logged_bytes: usize,
}

impl StateMachine {
    pub fn new(replica: Box<dyn Replica>, snapshots: Arc<SnapshotStore>) -> Self {
        Self {
            replica,
            applied: None,
            membership: StoredMembership::default(),
            snapshots,
            snapshot_bytes: Arc::default(),
            logged_bytes: 0,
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
        let (state, applied, membership) = (self.state.clone(), self.applied, self.membership.clone());
        let snapshots = self.snapshots.clone();
        // Encoding and fsync are slow for a large state and must not delay applying entries.
        let written = run_blocking(move || snapshots.write(applied, &membership, &state())).await;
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
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let index = entry.log_id.index;
            let reply = match entry.payload {
                Payload::Blank => Reply::Internal,
                Payload::Normal(proposal) => {
                    self.logged_bytes = self.logged_bytes.saturating_add(proposal.0.len());
                    let applied = self.replica.apply(index, &proposal.0);
                    // Never skip an entry that cannot be decoded. Stop this manager instead.
                    applied.map_err(|reason| io::Error::other(Error::UnknownEntry { index, reason }))?
                }
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Reply::Internal
                }
            };
            self.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let is_due =
            self.logged_bytes / EXPANSION_FACTOR + SMALL_STATE_BYTES >= self.snapshot_bytes.load(Ordering::Relaxed);
        if force || is_due { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let (frozen, size) = (self.replica.freeze(), self.snapshot_bytes.clone());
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
        let state = snapshot.read().map_err(io::Error::other)?;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.replica.restore(&state).map_err(|reason| io::Error::other(Error::UnknownEntry { index, reason }))?;
        let current = self.snapshots.current().map_err(io::Error::other)?;
        if current.is_none_or(|(current, _)| current.last_log_id < meta.last_log_id) {
            self.snapshots.write(meta.last_log_id, &meta.last_membership, &state).map_err(io::Error::other)?;
        }
        (self.snapshot_bytes, self.logged_bytes) = (Arc::new(state.len().into()), 0);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, SnapshotFile>>, io::Error> {
        let current = self.snapshots.current().map_err(io::Error::other)?;
        Ok(current.map(|(meta, snapshot)| SnapshotOf::<Types, SnapshotFile> { meta, snapshot }))
    }
}
