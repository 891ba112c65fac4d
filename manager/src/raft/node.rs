//! The local Raft node: this manager's member of the Raft group.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::feature_level::LEVEL;
use model::{ClusterId, NodeId, UnlockKey};
use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::storage::RaftLogStorage;
use openraft::{Config, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::address_book::AddressBook;
use super::dek::RaftKey;
use super::encryption::RecordAad;
use super::leadership::{self, HEARTBEAT_MS, Leadership, is_sole_voter};
use super::log::{self, Log};
use super::network::{Network, PeerConfig};
use super::outage::OutageTracker;
use super::record::MemberRecord;
use super::snapshot::SnapshotStore;
use super::state_machine::StateMachine;
use super::types::{Address, Types};
use super::{Member, OpenRaft, PeerApi, Replica, Reply, membership, proposal};
use crate::error::Error;
use crate::state::DecryptError;

/// Disk space in bytes that must remain free after a proposal. The reserve lets Raft's own writes (votes, log
/// positions, a new leader's first entry) succeed even when other processes fill the disk.
const DISK_RESERVE: u64 = 8 << 20;
/// Free disk space in bytes above which the result of a space check is cached for `SPACE_CHECK_TTL`.
const AMPLE_SPACE: u64 = 1 << 30;
/// How long a check that found ample free disk space stays valid.
const SPACE_CHECK_TTL: Duration = Duration::from_millis(100);
/// Maximum time for the Raft node to become ready at startup.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A leader counts as confirmed if a quorum has acknowledged it within this time.
const CONFIRMATION_WINDOW: Duration = Duration::from_secs(1);

/// Settings for starting a Raft node.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// Directory for the log, the snapshots and the encryption key. Created if missing.
    pub dir: PathBuf,
    /// The ID of the local node.
    pub node: NodeId,
    /// Settings for connecting to other managers.
    pub peers: PeerConfig,
    /// The ID of the existing cluster to join, whose managers add this node as a member. `None` creates a new cluster.
    pub joins: Option<ClusterId>,
    /// The unlock key, needed if the encryption key on disk is wrapped (autolock).
    pub unlock: Option<UnlockKey>,
}

/// The status of this manager's Raft member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub is_leader: bool,
    /// Whether a leader is known. It may be this manager.
    pub has_leader: bool,
    pub term: u64,
    /// Index of the last log entry.
    pub last: u64,
    /// Index of the last entry applied to the state.
    pub applied: u64,
    /// Index of the last entry in the Raft snapshot.
    pub snapshot: u64,
    /// Number of voting members.
    pub voters: usize,
    /// Number of non-voting members that are catching up.
    pub learners: usize,
    /// Number of members that have not responded to the leader recently.
    pub unreachable: usize,
}

/// The local Raft node: this manager's member of the Raft group.
pub struct Raft {
    raft: OpenRaft,
    log: Log,
    snapshots: Arc<SnapshotStore>,
    address_book: Arc<AddressBook>,
    dir: PathBuf,
    peers: PeerConfig,
    key: RaftKey,
    leadership: watch::Receiver<Leadership>,
    outages: Arc<Mutex<OutageTracker>>,
    /// When a check last found ample free disk space.
    disk_check_passed_at: Mutex<Option<std::time::Instant>>,
    runtime: Option<Runtime>,
}

impl Drop for Raft {
    fn drop(&mut self) {
        // Blocking on a runtime's shutdown is not allowed on another runtime's threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Raft {
    /// Starts the Raft node and waits until `replica` has applied every acknowledged entry. On first start, creates a
    /// single-member group unless the node is joining a cluster.
    pub async fn start(config: RaftConfig, replica: Box<dyn Replica>) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("raft")
            .enable_all()
            .build()
            .map_err(|source| Error::Thread { name: "raft", source })?;

        let outages = Arc::new(Mutex::new(OutageTracker::default()));
        let started = runtime.spawn(start_node(config.clone(), replica, outages.clone())).await;
        let result = started.unwrap_or_else(|error| Err(Error::Stopped { reason: format!("startup failed: {error}") }));
        match result {
            Ok((raft, log, snapshots, address_book, key, leadership)) => {
                let dir = config.dir;
                let disk_check_passed_at = Mutex::default();
                let runtime = Some(runtime);

                Ok(Self {
                    raft,
                    log,
                    snapshots,
                    address_book,
                    dir,
                    peers: config.peers,
                    key,
                    leadership,
                    outages,
                    disk_check_passed_at,
                    runtime,
                })
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Returns the settings with which this node was started.
    pub fn peers(&self) -> &PeerConfig {
        &self.peers
    }

    /// Returns the ID of the cluster that the log belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.key.cluster
    }

    /// Returns this manager's data encryption key, which no other node knows.
    pub fn secret(&self) -> &[u8] {
        self.key.secret()
    }

    /// Rewrites the encryption key file, wrapped with the given unlock key, or unwrapped if the key is `None`.
    pub fn set_unlock_key(&self, unlock_key: Option<&UnlockKey>) -> Result<(), Error> {
        self.key.save(&self.dir, unlock_key)
    }

    /// Encrypts this node's private key with the data encryption key, so that autolock protects both.
    pub fn encrypt_node_key(&self, plain: &[u8]) -> Result<Vec<u8>, DecryptError> {
        self.key.cipher()?.encrypt(RecordAad::NodeKey, plain)
    }

    /// Returns a watch of this manager's Raft role.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns this manager's Raft ID.
    pub fn id(&self) -> u64 {
        *self.raft.node_id()
    }

    /// Returns the gRPC service that handles Raft requests from other managers.
    pub fn service(&self) -> PeerApi {
        PeerApi::new(self.raft.clone(), self.address_book.clone(), self.snapshots.clone(), self.outages.clone())
    }

    /// Looks for the other members at `addresses`, and exchanges addresses with those that respond. This needs no
    /// leader, so it reconnects managers that have all moved.
    pub async fn locate_members(&self, addresses: &[SocketAddr]) {
        let network = Network::new(self.id(), self.peers.clone(), self.address_book.clone());
        let mut probes = Vec::new();
        for member in self.members().into_iter().filter(|member| member.raft_id != self.id()) {
            probes.extend(addresses.iter().map(|address| network.locate(member.raft_id, *address)));
        }

        futures::future::join_all(probes).await;
    }

    /// Returns the members of the Raft group.
    pub fn members(&self) -> Vec<Member> {
        membership::members(&self.raft.metrics().borrow_watched())
    }

    /// Returns the highest feature level that all members support, or `None` if some member has not reported its level
    /// yet. Only the leader contacts every member.
    pub fn common_feature_level(&self) -> Option<u32> {
        let mut levels = self.members().into_iter().map(|member| self.feature_level_of(member.raft_id));
        levels.try_fold(self.address_book.level, |least, level| Some(least.min(level?)))
    }

    /// Returns the feature level that a member has last reported.
    pub fn feature_level_of(&self, id: u64) -> Option<u32> {
        if id == self.id() { Some(self.address_book.level) } else { self.address_book.level_of(id) }
    }

    /// Returns a watch that fires when a peer reports a new feature level. Membership changes do not trigger it.
    pub fn watch_feature_levels(&self) -> watch::Receiver<u64> {
        self.address_book.watch_levels()
    }

    /// Returns the Raft IDs of members that have not responded recently. Only the leader tracks this.
    pub fn unreachable(&self) -> Vec<u64> {
        self.members().iter().filter(|member| !member.is_reachable).map(|member| member.raft_id).collect()
    }

    /// Returns whether a quorum has recently confirmed this node as leader. A partitioned leader still considers itself
    /// the leader for a while.
    pub fn is_confirmed(&self) -> bool {
        let metrics = self.raft.metrics();
        let acknowledged = metrics.borrow_watched().last_quorum_acked;
        is_sole_voter(&self.raft) || acknowledged.is_some_and(|at| at.elapsed() < CONFIRMATION_WINDOW)
    }

    /// Returns when this leader ended a period in which the cluster had no leader with a quorum. Returns `None` if it
    /// took over in an ordinary election, and has kept its quorum.
    pub fn outage_ended_at(&self) -> Option<std::time::Instant> {
        leadership::record_confirmation(&self.raft, &self.outages);
        self.outages.lock().ended_at()
    }

    /// Returns whether this node is certainly the leader, so that its state includes every acknowledged write. Regular
    /// heartbeats normally provide the confirmation; otherwise this waits for a quorum to respond.
    pub async fn confirm_leadership(&self) -> bool {
        self.raft.get_read_linearizer(proposal::linearizer_options()).await.is_ok()
    }

    /// Confirms that this node is the leader, and waits until it has applied every committed entry.
    pub async fn wait_until_current(&self) -> Result<(), Error> {
        self.unless_stalled(DISK_RESERVE, proposal::wait_until_current(&self.raft)).await
    }

    /// Runs `task` on Raft's thread until Raft is dropped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.runtime {
            runtime.spawn(task);
        }
    }

    /// Returns the current Raft status, for metrics.
    pub fn view(&self) -> RaftStatus {
        let unreachable = self.unreachable().len();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<openraft::type_config::alias::LogIdOf<Types>>| id.map_or(0, |id| id.index);
        let membership = metrics.membership_config.membership();

        RaftStatus {
            is_leader: metrics.state == ServerState::Leader,
            has_leader: metrics.current_leader.is_some(),
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or(0),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            voters: membership.voter_ids().count(),
            learners: membership.non_write_voter_ids().count(),
            unreachable,
        }
    }

    /// Adds another manager to the group as a learner (a non-voting member).
    pub async fn add_learner(&self, id: u64, address: String) -> Result<(), Error> {
        membership::add_learner(&self.raft, id, address).await
    }

    /// Promotes a learner to a voter. Fails until the learner has caught up with the log.
    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        membership::promote(&self.raft, id).await
    }

    /// Updates a member's listen address.
    pub async fn set_address(&self, id: u64, address: String) -> Result<(), Error> {
        membership::set_address(&self.raft, id, address).await
    }

    /// Removes a member from the Raft group.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        membership::remove(&self.raft, id).await
    }

    /// Tries to transfer leadership to one of the members in `to`. Returns whether another member is now the leader.
    pub async fn transfer_leadership(&self, to: &[u64]) -> bool {
        membership::transfer_leadership(&self.raft, to).await
    }

    /// Replicates `entry` to all managers. Returns the local state machine's reply once a quorum has persisted the
    /// entry.
    pub async fn propose(&self, entry: impl Into<Arc<[u8]>>) -> Result<Reply, Error> {
        let entry = entry.into();
        let needed = DISK_RESERVE + 2 * entry.len() as u64;
        if !self.has_disk_space(needed)? {
            return Err(self.handle_full_disk(needed).await);
        }

        self.unless_stalled(needed, proposal::append(&self.raft, entry)).await
    }

    /// Runs `operation`, and fails as soon as the log waits for disk space.
    async fn unless_stalled<T>(
        &self,
        needed: u64,
        operation: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut full = self.log.disk_full();
        let written = tokio::select! {
            biased;
            // An entry stays in memory until there is disk space and may still be committed. Failing now is better
            // than hanging.
            Ok(_) = full.wait_for(|full| *full) => None,
            written = operation => Some(written),
        };

        match written {
            Some(Err(Error::Stopped { reason })) => Err(self.stopped_error(reason).await),
            Some(written) => written,
            None => Err(self.handle_full_disk(needed).await),
        }
    }

    /// Returns an error with the fatal cause that stopped Raft, falling back to `reason`.
    async fn stopped_error(&self, reason: String) -> Error {
        let fatal = self.raft.is_initialized().await.err();
        Error::Stopped { reason: fatal.map_or(reason, |fatal| fatal.to_string()) }
    }

    /// Returns whether a write to the log waits for disk space, or proposals would be rejected for lack of it.
    pub fn is_stalled(&self) -> bool {
        let is_waiting = *self.log.disk_full().borrow();
        is_waiting || self.has_disk_space(DISK_RESERVE).is_ok_and(|has_space| !has_space)
    }

    /// Returns whether at least `needed` bytes of disk space are free. `needed` must not exceed [`AMPLE_SPACE`].
    fn has_disk_space(&self, needed: u64) -> Result<bool, Error> {
        let mut disk_check_passed_at = self.disk_check_passed_at.lock();
        if disk_check_passed_at.is_some_and(|at| at.elapsed() < SPACE_CHECK_TTL) {
            return Ok(true);
        }
        let free = free_bytes(&self.dir)?;
        *disk_check_passed_at = (free > AMPLE_SPACE).then(std::time::Instant::now);
        Ok(free >= needed)
    }

    /// Handles a full disk by trying to transfer leadership, since another member may have space. Returns `NotLeader`
    /// if the transfer succeeds and `DiskFull` otherwise.
    async fn handle_full_disk(&self, needed: u64) -> Error {
        if self.step_down().await {
            tracing::warn!(path = %self.dir.display(), "disk is full; transferred leadership to another manager");
            return Error::NotLeader;
        }
        Error::DiskFull { path: self.dir.clone(), free: free_bytes(&self.dir).unwrap_or(0), needed }
    }

    /// Tries to transfer leadership to any other member. Returns whether another member is now the leader.
    pub async fn step_down(&self) -> bool {
        let all: Vec<u64> = self.members().iter().map(|member| member.raft_id).collect();
        self.transfer_leadership(&all).await
    }

    /// Steps down as leader, stops Raft and closes the log.
    pub async fn shutdown(&self) {
        self.step_down().await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "failed to shut down raft cleanly");
        }
        self.log.close().await;
    }

    /// Proposes an entry without checking for free disk space.
    #[cfg(test)]
    pub async fn propose_unchecked(&self, entry: Vec<u8>) -> Result<Reply, Error> {
        proposal::append(&self.raft, entry.into()).await
    }

    /// Returns a watch that is `true` while writes are blocked by a full disk.
    #[cfg(test)]
    pub fn disk_full(&self) -> watch::Receiver<bool> {
        self.log.disk_full()
    }

    /// Returns the index of the last entry that was deleted from the log.
    #[cfg(test)]
    pub fn purged(&self) -> u64 {
        self.raft.metrics().borrow_watched().purged.map_or(0, |id| id.index)
    }

    /// Triggers a snapshot, waits for it and returns its last log index.
    #[cfg(test)]
    pub async fn snapshot_now(&self) -> Option<u64> {
        self.raft.trigger().snapshot().await.unwrap();
        let last = self.raft.metrics().borrow_watched().last_applied;
        let wait = self.raft.wait(Some(Duration::from_secs(10)));
        let metrics = wait.metrics(|metrics| metrics.snapshot >= last, "raft snapshot").await.unwrap();
        metrics.snapshot.map(|id| id.index)
    }
}

fn free_bytes(dir: &Path) -> Result<u64, Error> {
    super::disk_space::free_bytes(dir).map_err(|error| Error::file("get the free space of", dir, error))
}

pub(super) fn config() -> Config {
    Config {
        cluster_name: "orca".into(),
        heartbeat_interval: HEARTBEAT_MS,
        // A follower starts an election after the maximum timeout plus its own random timeout.
        election_timeout_min: 400,
        election_timeout_max: 700,
        enable_pre_vote: Some(true),
        // A restarted leader must not resume its term. After a power failure, it may lack entries that it already sent
        // to followers, and would reuse their indexes for different entries.
        enable_leader_restore: Some(false),
        // Let a member that was restored from an older disk catch up again. Without this option, the leader would stop.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(5_000),
        max_in_snapshot_log_to_keep: 1_000,
        // In milliseconds per MiB of snapshot.
        install_snapshot_timeout: 10_000,
        // `leadership` decides when openraft's heartbeat timer runs.
        enable_tick: false,
        ..Config::default()
    }
}

/// Name of the file in the Raft directory that exists once the log does. It holds the feature level of the last release
/// that opened the log, or nothing.
pub const LOG_MARKER: &str = "log.created";

/// Returns whether the last release that opened the log in `dir` has this one's feature level.
pub(crate) fn was_opened_by_this_release(dir: &Path) -> bool {
    std::fs::read_to_string(dir.join(LOG_MARKER)).is_ok_and(|level| level == LEVEL.to_string())
}

/// Checks that the key in `dir` is unlocked and decrypts the log. This also authenticates the key's cluster ID.
pub(crate) async fn verify_key(dir: &Path) -> Result<(), Error> {
    let opened = RaftKey::load_or_create(dir, true, None, None)
        .and_then(|key| Log::open(dir, Arc::new(key.cipher().map_err(Error::NodeKey)?)));
    let reason = "it names another cluster than this node's, and does not decrypt the raft log".into();
    opened.map_err(|_| Error::Key { path: dir.join(super::dek::FILE), reason })?.close().await;
    Ok(())
}

type Started = (OpenRaft, Log, Arc<SnapshotStore>, Arc<AddressBook>, RaftKey, watch::Receiver<Leadership>);

async fn start_node(
    config: RaftConfig,
    replica: Box<dyn Replica>,
    outages: Arc<Mutex<OutageTracker>>,
) -> Result<Started, Error> {
    let RaftConfig { dir, node, peers, joins, unlock } = config;
    create_dir(&dir)?;
    let log_path = dir.join(log::FILE);
    let key = RaftKey::load_or_create(&dir, log_path.exists(), joins, unlock.as_ref())?;
    let flaw = |flaw: DecryptError| Error::Key { path: dir.join(super::dek::FILE), reason: flaw.to_string() };
    let cipher = Arc::new(key.cipher().map_err(flaw)?);
    let snapshots = Arc::new(SnapshotStore::new(&dir, cipher.clone())?);

    // Report a corrupt snapshot before Raft starts.
    let has_snapshot = snapshots.current()?.map(|(_, file)| file.read()).transpose()?.is_some();
    let mut log = Log::open(&dir, cipher)?;
    if !has_snapshot && log.get_log_state().await.is_ok_and(|state| state.last_purged_log_id.is_some()) {
        log.close().await;
        return Err(Error::Snapshot { path: dir.join(super::snapshot::FILE), flaw: DecryptError::Lost });
    }

    let id = member_id(&log, &log_path, node).await?;
    // The marker only helps the checks of the next start, so a full disk must not prevent the start.
    if let Err(error) = std::fs::write(dir.join(LOG_MARKER), LEVEL.to_string()) {
        tracing::warn!(%error, "failed to mark the Raft log as created");
    }

    let address_book = Arc::new(AddressBook::new(peers.level()));
    let network = Network::new(id, peers, address_book.clone());
    let machine = StateMachine::new(replica, snapshots.clone(), log.committed_index());
    let checkpoints = machine.checkpoints();
    let raft = match start_openraft(network, &log, machine, joins.is_some()).await {
        Ok(raft) => raft,
        Err(error) => {
            log.close().await;
            return Err(error);
        }
    };

    tokio::spawn(compact_by_size(raft.clone(), checkpoints));
    let (sender, mut leadership) = watch::channel(Leadership::Follower { leader: None });
    tokio::spawn(leadership::watch_leadership(raft.clone(), address_book.clone(), log.disk_full(), sender, outages));
    if is_sole_voter(&raft) {
        let elected = leadership.wait_for(|now| !matches!(now, Leadership::Follower { .. }));
        let waited = tokio::time::timeout(START_TIMEOUT, elected).await.map(|_| ());
        waited.map_err(|_| Error::NotReady { seconds: START_TIMEOUT.as_secs() })?;
    }
    Ok((raft, log, snapshots, address_book, key, leadership))
}

/// Bounds the log in bytes, because openraft only counts entries. At each checkpoint, the state machine may write a
/// snapshot. The entries since the previous checkpoint are kept for followers that are slightly behind.
async fn compact_by_size(raft: OpenRaft, mut checkpoints: watch::Receiver<u64>) {
    let mut previous = 0;
    while checkpoints.changed().await.is_ok() {
        let keep_after = std::mem::replace(&mut previous, *checkpoints.borrow_and_update());
        let snapshot = raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
        let trigger = raft.trigger();
        if trigger.purge_log(keep_after.min(snapshot)).await.is_err() || trigger.snapshot().await.is_err() {
            return;
        }
    }
}

pub(super) fn create_dir(dir: &Path) -> Result<(), Error> {
    use std::os::unix::fs::DirBuilderExt;
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|source| Error::file("create", dir, source))
}

/// Returns this manager's Raft ID, generating a random one on first start. An empty log always gets a new ID, because
/// reusing the old ID would let the manager vote twice in one term.
pub(super) async fn member_id(log: &Log, path: &Path, node: NodeId) -> Result<u64, Error> {
    if let Some(MemberRecord { id, node: found }) = log.member()? {
        if found != node.to_string() {
            return Err(Error::OtherNode { path: path.to_owned(), found, expected: node });
        }
        return Ok(id);
    }
    let mut bytes = [0; 8];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::Random)?;
    let id = u64::from_le_bytes(bytes).max(1);
    log.set_member(&MemberRecord { id, node: node.to_string() }).await?;
    Ok(id)
}

async fn start_openraft(network: Network, log: &Log, machine: StateMachine, joins: bool) -> Result<OpenRaft, Error> {
    let id = network.id();
    let stopped = |error: &dyn std::fmt::Display| Error::Stopped { reason: error.to_string() };
    let config = Arc::new(config().validate().map_err(|error| stopped(&error))?);
    let raft = OpenRaft::new(id, config, network, log.clone(), machine).await.map_err(|error| stopped(&error))?;
    let is_member = raft.is_initialized().await.map_err(|error| stopped(&error))?;

    if joins && (!is_member || !is_sole_voter(&raft)) {
        // The leader and the missing entries come from other managers, so there is nothing to wait for here.
        return Ok(raft);
    }

    if !is_member {
        let members = BTreeMap::from([(id, Address::default())]);
        raft.initialize(members).await.map_err(|error| stopped(&error))?;
    } else if is_sole_voter(&raft) {
        raft.trigger().elect(false).await.map_err(|error| stopped(&error))?;
    }

    let recovered = raft.wait_for_recovery(Some(START_TIMEOUT)).await;
    // If Raft has stopped, its fatal error is more useful than the timeout.
    if let Err(fatal) = &raft.metrics().borrow_watched().running_state {
        return Err(stopped(fatal));
    }

    recovered.map_err(|_| Error::NotReady { seconds: START_TIMEOUT.as_secs() })?;
    Ok(raft)
}
