//! The store: the interface to the replicated state for other modules. Reads are cheap, consistent snapshots. The
//! leader decides on each request, and Raft replicates the objects that have changed.

pub mod batch;
mod check;
mod consensus;
pub(crate) mod files;
mod proposal_metrics;
pub(crate) mod proposer;
pub(crate) mod replica;
pub mod rules;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use model::{ClusterId, NodeId, Timestamp, UnlockKey};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockWriteGuard, watch};

use crate::error::Error;
use crate::raft::{Leadership, PeerConfig, Raft, RaftConfig};
use crate::state::{Command, Entry, IdSource, State};
pub use batch::Applied;
pub use check::check_readable;
pub(crate) use check::read;
pub use proposal_metrics::ProposalMetrics;
use proposer::Proposer;
pub use replica::Published;
use replica::{PublishedState, StateReplica};

/// The subdirectory of the data directory that holds the manager's state.
pub const RAFT_DIR: &str = "raft";

/// The actor and request ID of a proposed change.
#[derive(Debug, Clone, Default)]
pub struct RequestMeta {
    /// The user's name in the audit log. Empty for changes made by the managers.
    pub actor: String,
    /// The idempotency key: a request changes the state at most once, however often it is proposed. 0 means none.
    pub request_id: u64,
}

/// This manager's handle to the replicated state.
pub struct Store {
    node: NodeId,
    /// The feature level that this manager supports.
    level: u32,
    raft: Arc<Raft>,
    proposer: Proposer,
    shared: Arc<PublishedState>,
    /// Publishes the state version after changes.
    version_tx: watch::Sender<u64>,
    proposals: ProposalMetrics,
    /// Held for reading by each proposal of a user.
    requests: Arc<RwLock<()>>,
    safe_mode: bool,
    /// Like `requests`, but a proposal waits for this lock.
    turn: RwLock<()>,
}

/// Makes a [`Store`] refuse the changes that users request, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct PausedRequests {
    _lock: OwnedRwLockWriteGuard<()>,
}

impl Store {
    /// Opens the store in `data_dir`, creating it on first start, and waits until every acknowledged entry has been
    /// applied.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written. The error names the file.
    pub async fn open(
        data_dir: &Path,
        node: NodeId,
        peers: PeerConfig,
        joins: Option<ClusterId>,
        unlock: Option<UnlockKey>,
    ) -> Result<Self, Error> {
        // The daemon could not check locked files.
        if unlock.is_some() {
            check_readable(data_dir, unlock.as_ref())?;
        }

        let shared = Arc::new(PublishedState::default());
        let level = peers.level();
        let config = RaftConfig { dir: data_dir.join(RAFT_DIR), node, peers, joins, unlock };
        let raft = Arc::new(Raft::start(config, Box::new(StateReplica::new(shared.clone()))).await?);
        let (proposer, queue) = Proposer::new(raft.clone(), shared.clone(), rules::Rules::of_this_process());
        raft.spawn(queue);

        let versions = shared.watch();
        let version_tx = watch::Sender::new(*versions.borrow());
        tokio::spawn(replica::forward_versions(versions, version_tx.clone()));

        Ok(Self {
            node,
            level,
            raft,
            proposer,
            shared,
            version_tx,
            proposals: ProposalMetrics::default(),
            requests: Arc::default(),
            safe_mode: false,
            turn: RwLock::default(),
        })
    }

    /// Returns the feature level that this manager supports.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Sets the result of [`is_in_safe_mode`](Self::is_in_safe_mode).
    pub fn with_safe_mode(self, safe_mode: bool) -> Self {
        Self { safe_mode, ..self }
    }

    /// Returns whether this manager, as the leader, only performs removals.
    pub fn is_in_safe_mode(&self) -> bool {
        self.safe_mode
    }

    /// Returns the ID of the local node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the local Raft node.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the managers that have not responded to the leader recently. Only the leader tracks this.
    pub fn unreachable(&self) -> Vec<NodeId> {
        let silent = self.raft.unreachable();
        if silent.is_empty() {
            return Vec::new();
        }
        let state = self.snapshot();
        let is_unreachable =
            |node: &&model::Node| node.manager.as_ref().is_some_and(|manager| silent.contains(&manager.raft));
        state.nodes.raft_members().filter(is_unreachable).map(|node| node.id).collect()
    }

    /// Returns the ID of the cluster that the store belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.raft.cluster()
    }

    /// Returns a snapshot of the current state.
    pub fn snapshot(&self) -> Arc<State> {
        self.shared.state()
    }

    /// Returns a snapshot of the current state, with the format of the log.
    pub fn published(&self) -> Published {
        self.shared.published()
    }

    /// Returns a watch of the state version. Changes are published within milliseconds, and may be coalesced.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version_tx.subscribe()
    }

    /// Returns a watch of this manager's Raft role.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.raft.leadership()
    }

    /// Returns whether this manager is currently the leader.
    pub fn is_leader(&self) -> bool {
        matches!(*self.raft.leadership().borrow(), Leadership::Leader { .. })
    }

    /// Waits until Raft has stopped.
    pub async fn stopped(&self) {
        // An error means that the task that publishes the role has exited too.
        let _ = self.raft.leadership().wait_for(|now| matches!(now, Leadership::Stopped { .. })).await;
    }

    /// Proposes `commands` as one atomic change and waits until it has been applied.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the rules refuse the change, or [`Error::NotLeader`], [`Error::Upgrading`],
    /// [`Error::DiskFull`] or [`Error::TooLarge`]. [`Error::OutcomeUnknown`] means that the change may or may not be
    /// committed.
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Applied, Error> {
        self.commit(&RequestMeta::default(), commands).await
    }

    /// Proposes `commands` on behalf of a user's request. A request that was already applied changes nothing.
    ///
    /// # Errors
    /// Same as [`propose`](Self::propose).
    pub async fn propose_for(&self, meta: &RequestMeta, commands: Vec<Command>) -> Result<Applied, Error> {
        let _in_progress = self.requests.try_read().map_err(|_| Error::NotLeader)?;
        let _turn = self.turn.read().await;
        self.commit(meta, commands).await
    }

    /// Waits for the users' proposals that are in progress, and makes new ones wait until the result is dropped.
    pub async fn delay_requests(&self) -> RwLockWriteGuard<'_, ()> {
        self.turn.write().await
    }

    /// Waits for the users' proposals that are in progress, and refuses new ones like a manager that is not the leader.
    pub async fn pause_requests(&self) -> PausedRequests {
        PausedRequests { _lock: self.requests.clone().write_owned().await }
    }

    async fn commit(&self, meta: &RequestMeta, commands: Vec<Command>) -> Result<Applied, Error> {
        let begin = std::time::Instant::now();
        let RequestMeta { actor, request_id } = meta.clone();
        let result = self.proposer.propose(Entry { now: now(), actor, request_id, commands }).await;

        self.proposals.record(&result, begin.elapsed());
        result
    }

    /// Returns the proposal metrics.
    pub fn proposals(&self) -> &ProposalMetrics {
        &self.proposals
    }

    /// Stops Raft and closes its files.
    pub async fn shutdown(&self) {
        self.raft.shutdown().await;
    }
}

/// Returns the current wall-clock time. The pure modules never read the clock, so callers pass this value to them.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

/// Returns a randomly seeded ID generator.
///
/// # Errors
/// Returns [`Error::Random`] if the kernel provides no random bytes.
pub fn id_source() -> Result<IdSource, Error> {
    let mut bits = [0; 16];
    SystemRandom::new().fill(&mut bits).map_err(|_| Error::Random)?;
    Ok(IdSource::new(u128::from_le_bytes(bits)))
}
