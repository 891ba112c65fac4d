//! One manager's member of the Raft group.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use model::{ClusterId, KeptKey, NodeId};
use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::{Config, LinearizerOption, ServerState, SnapshotPolicy};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::directory::Directory;
use super::group;
use super::key::RaftKey;
use super::leadership::{self, HEARTBEAT_MS, Leadership, is_alone};
use super::log::{self, Log};
use super::machine::Machine;
use super::network::{Network, Peers};
use super::record::MemberRecord;
use super::rounds::Rounds;
use super::seal::Place;
use super::snapshot::SnapshotStore;
use super::types::{Address, Proposal, Types};
use super::{PeerApi, Replica, Reply};
use crate::error::{Error, RecordFlaw};
use crate::metrics::RaftView;

pub type OpenRaft = openraft::Raft<Types, Machine>;

/// Most bytes of one entry.
pub const LARGEST_ENTRY: usize = 16 << 20;
/// Room that changes leave on the disk, so that what Raft itself writes (votes, positions, a new leader's first entry) still fits
/// when others fill it.
const RESERVE: u64 = 8 << 20;
/// A disk with more room than this does not fill up between two looks.
const PLENTY: u64 = 1 << 30;
/// How long a look at such a disk is good for.
const LOOK: Duration = Duration::from_millis(100);
/// How long a start may take.
const START: Duration = Duration::from_secs(60);
/// A leader that most members have answered within this time was no other's follower then.
const CONFIRMED: Duration = Duration::from_secs(1);

/// Where and who.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// The directory for the log, the raft snapshots and the key; made if missing.
    pub dir: PathBuf,
    /// This node.
    pub node: NodeId,
    /// How other managers are spoken to.
    pub peers: Peers,
    /// The cluster whose other managers make this one a member; `None`: it makes its own.
    pub joins: Option<ClusterId>,
    /// What opens a key that is wrapped.
    pub unlock: Option<KeptKey>,
}

/// A manager as the Raft group knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its number.
    pub raft: u64,
    /// Where it listens.
    pub address: String,
    /// It votes; one that is brought up to date does not yet.
    pub votes: bool,
    /// It has answered the leader lately; only the leader knows, others say that all have.
    pub answers: bool,
}

/// One manager's member of the Raft group.
pub struct Raft {
    raft: OpenRaft,
    rounds: Rounds,
    log: Log,
    snapshots: Arc<SnapshotStore>,
    directory: Arc<Directory>,
    dir: PathBuf,
    key: RaftKey,
    leadership: watch::Receiver<Leadership>,
    /// When there was last plenty of room on the disk.
    plenty: Mutex<Option<std::time::Instant>>,
    runtime: Option<Runtime>,
}

impl Drop for Raft {
    fn drop(&mut self) {
        // A runtime must not be waited for on another one's threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Raft {
    /// Starts the member, as the only one of a new group at the first start, and waits until `replica` has every entry that was
    /// ever acknowledged.
    pub async fn start(config: RaftConfig, replica: Box<dyn Replica>) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(2)
            .thread_name("raft")
            .enable_all()
            .build()
            .map_err(|source| Error::Thread { name: "raft", source })?;
        let started = runtime.spawn(run(config.clone(), replica)).await;
        let result =
            started.unwrap_or_else(|error| Err(Error::Stopped { reason: format!("its start failed: {error}") }));
        match result {
            Ok((raft, log, snapshots, directory, key, leadership)) => {
                let (rounds, going) = Rounds::new(raft.clone());
                runtime.spawn(going);
                let (dir, plenty, runtime) = (config.dir, Mutex::default(), Some(runtime));
                Ok(Self { raft, rounds, log, snapshots, directory, dir, key, leadership, plenty, runtime })
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// The cluster that the log belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.key.cluster
    }

    /// What this manager alone knows.
    pub fn secret(&self) -> &[u8] {
        self.key.secret()
    }

    /// Keeps the key of everything on disk wrapped by this one from now on, or plain.
    pub fn lock(&self, with: Option<&KeptKey>) -> Result<(), Error> {
        self.key.keep(&self.dir, with)
    }

    /// Seals this node's own key with that of everything on disk, which is locked with it.
    pub fn seal_node_key(&self, plain: &[u8]) -> Result<Vec<u8>, RecordFlaw> {
        self.key.sealer()?.seal(Place::NodeKey, plain)
    }

    /// Whether this manager leads, and changes of that.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// This manager's number.
    pub fn id(&self) -> u64 {
        *self.raft.node_id()
    }

    /// What other managers ask.
    pub fn service(&self) -> PeerApi {
        PeerApi::new(self.raft.clone(), self.directory.clone(), self.snapshots.clone())
    }

    /// Who is in the group.
    pub fn members(&self) -> Vec<Member> {
        group::members(&self.raft.metrics().borrow_watched())
    }

    /// What all members know of the log; `None` while one has not answered this one yet. Only the leader asks all.
    pub fn level(&self) -> Option<u32> {
        let own = self.id();
        let level = |id| if id == own { Some(self.directory.level) } else { self.directory.level_of(id) };
        self.members().iter().try_fold(self.directory.level, |least, member| Some(least.min(level(member.raft)?)))
    }

    /// Changes of that, but for those of the members.
    pub fn levels(&self) -> watch::Receiver<u64> {
        self.directory.learnt()
    }

    /// Members that have not answered lately; only the leader knows.
    pub fn unreachable(&self) -> Vec<u64> {
        self.members().iter().filter(|member| !member.answers).map(|member| member.raft).collect()
    }

    /// Whether most members have confirmed lately that this one leads: one that is cut off goes on believing it for a while.
    pub fn is_confirmed(&self) -> bool {
        let metrics = self.raft.metrics();
        let acknowledged = metrics.borrow_watched().last_quorum_acked;
        is_alone(&self.raft) || acknowledged.is_some_and(|at| at.elapsed() < CONFIRMED)
    }

    /// Whether this one leads for certain, so that what it has applied is all that anybody was told. It is if most members
    /// have said so lately, as heartbeats have them do all the time; else they are waited for.
    pub async fn confirm(&self) -> bool {
        self.raft.get_read_linearizer(confirmation()).await.is_ok()
    }

    /// How it stands, for who watches.
    pub fn view(&self) -> RaftView {
        let unreachable = self.unreachable().len();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<openraft::type_config::alias::LogIdOf<Types>>| id.map_or(0, |id| id.index);
        let membership = metrics.membership_config.membership();
        RaftView {
            leads: metrics.state == ServerState::Leader,
            has_leader: metrics.current_leader.is_some(),
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or(0),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            voters: membership.voter_ids().count(),
            learners: membership.learner_ids().count(),
            unreachable,
        }
    }

    /// Makes another manager a member that does not vote yet.
    pub async fn add_learner(&self, id: u64, address: String) -> Result<(), Error> {
        group::add_learner(&self.raft, id, address).await
    }

    /// Lets a member vote once it is up to date; an error until then.
    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        group::promote(&self.raft, id).await
    }

    /// Says where a member listens now.
    pub async fn set_address(&self, id: u64, address: String) -> Result<(), Error> {
        group::set_address(&self.raft, id, address).await
    }

    /// Ends a membership.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        group::remove(&self.raft, id).await
    }

    /// Has one of these lead, if one can; whether another one does.
    pub async fn hand_over(&self, to: &[u64]) -> bool {
        group::hand_over(&self.raft, to).await
    }

    /// Has `entry` applied by every manager; the reply is this one's, once the entry is on a majority's disks.
    pub async fn propose(&self, entry: Vec<u8>) -> Result<Reply, Error> {
        if entry.len() > LARGEST_ENTRY {
            return Err(Error::TooLarge { size: entry.len(), limit: LARGEST_ENTRY });
        }
        let needed = RESERVE + 2 * entry.len() as u64;
        if !self.has_room(needed)? {
            return Err(self.no_room(needed).await);
        }
        let mut full = self.log.disk_full();
        let written = tokio::select! {
            // What Raft has taken it carries out, even if the caller goes away.
            written = self.rounds.propose(Proposal(entry.into())) => Some(written),
            // The entry waits in memory for room, and may yet be made: an error now is better than silence.
            Ok(_) = full.wait_for(|full| *full) => None,
        };
        match written {
            Some(Err(Error::Stopped { reason })) => Err(self.why_stopped(reason).await),
            Some(written) => written,
            None => Err(self.no_room(needed).await),
        }
    }

    /// What has ended Raft, which says more than that it has ended.
    async fn why_stopped(&self, reason: String) -> Error {
        let fatal = self.raft.is_initialized().await.err();
        Error::Stopped { reason: fatal.map_or(reason, |fatal| fatal.to_string()) }
    }

    /// Whether so many bytes are free, which is at most [`PLENTY`].
    fn has_room(&self, needed: u64) -> Result<bool, Error> {
        let mut plenty = self.plenty.lock().unwrap_or_else(PoisonError::into_inner);
        if plenty.is_some_and(|at| at.elapsed() < LOOK) {
            return Ok(true);
        }
        let free = free_bytes(&self.dir)?;
        *plenty = (free > PLENTY).then(std::time::Instant::now);
        Ok(free >= needed)
    }

    /// Why nothing can be proposed: the disk is full, unless another member leads then, which may have room.
    async fn no_room(&self, needed: u64) -> Error {
        if self.step_down().await {
            tracing::warn!(path = %self.dir.display(), "the disk is full: another manager leads");
            return Error::NotLeader;
        }
        Error::DiskFull { path: self.dir.clone(), free: free_bytes(&self.dir).unwrap_or(0), needed }
    }

    /// Has any other member lead that can; whether one does.
    async fn step_down(&self) -> bool {
        let all: Vec<u64> = self.members().iter().map(|member| member.raft).collect();
        self.hand_over(&all).await
    }

    /// Ends Raft and closes the log.
    pub async fn shutdown(&self) {
        self.step_down().await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not end cleanly");
        }
        self.log.close().await;
    }

    /// Proposes even when the disk has no room to spare.
    #[cfg(test)]
    pub async fn propose_regardless(&self, entry: Vec<u8>) -> Result<Reply, Error> {
        let written = self.raft.client_write(Proposal(entry.into())).await;
        written.map(|response| response.data).map_err(group::write_error)
    }

    /// Whether writes wait for room on the disk.
    #[cfg(test)]
    pub fn disk_full(&self) -> watch::Receiver<bool> {
        self.log.disk_full()
    }

    /// Has a raft snapshot written now.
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
    let stat = rustix::fs::statvfs(dir).map_err(|errno| Error::file("ask for the free space of", dir, errno.into()))?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

pub(super) fn config() -> Config {
    Config {
        cluster_name: "orca".into(),
        heartbeat_interval: HEARTBEAT_MS,
        // Others look for a leader after the longer timeout and one of their own.
        election_timeout_min: 400,
        election_timeout_max: 700,
        enable_pre_vote: Some(true),
        // A leader whose power went may lack entries that others have of it. Were it to lead on in the same term, it would give
        // their numbers to others.
        enable_leader_restore: Some(false),
        // One that comes back with an older disk is brought up to date, and takes nobody with it.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(5_000),
        max_in_snapshot_log_to_keep: 1_000,
        // For each MiB of one.
        install_snapshot_timeout: 10_000,
        // Turned on for who may have to stand for election.
        enable_tick: false,
        ..Config::default()
    }
}

/// Most members have answered so lately that they cannot have elected another one since; if not, they are asked at once.
pub(super) fn confirmation() -> LinearizerOption {
    LinearizerOption::new(None, true)
}

type Started = (OpenRaft, Log, Arc<SnapshotStore>, Arc<Directory>, RaftKey, watch::Receiver<Leadership>);

async fn run(config: RaftConfig, replica: Box<dyn Replica>) -> Result<Started, Error> {
    let RaftConfig { dir, node, peers, joins, unlock } = config;
    make_dir(&dir)?;
    let log_path = dir.join(log::FILE);
    let key = RaftKey::load_or_create(&dir, log_path.exists(), joins, unlock.as_ref())?;
    let flaw = |flaw: RecordFlaw| Error::Key { path: dir.join(super::key::FILE), reason: flaw.to_string() };
    let sealer = Arc::new(key.sealer().map_err(flaw)?);
    let snapshots = Arc::new(SnapshotStore::new(&dir, sealer.clone())?);
    // Damage is told before Raft begins.
    snapshots.current()?;
    let log = Log::open(&dir, sealer)?;
    let id = member_id(&log, &log_path, node).await?;
    let directory = Arc::new(Directory::new(peers.level()));
    let network = Network { id, peers, directory: directory.clone() };
    let raft = match start_openraft(network, &log, Machine::new(replica, snapshots.clone()), joins.is_some()).await {
        Ok(raft) => raft,
        Err(error) => {
            log.close().await;
            return Err(error);
        }
    };
    let (sender, mut leadership) = watch::channel(Leadership::Follows { leader: None });
    tokio::spawn(leadership::follow(raft.clone(), directory.clone(), sender));
    if is_alone(&raft) {
        let leads = leadership.wait_for(|now| !matches!(now, Leadership::Follows { .. }));
        let waited = tokio::time::timeout(START, leads).await.map(|_| ());
        waited.map_err(|_| Error::NotReady { seconds: START.as_secs() })?;
    }
    Ok((raft, log, snapshots, directory, key, leadership))
}

pub(super) fn make_dir(dir: &Path) -> Result<(), Error> {
    use std::os::unix::fs::DirBuilderExt;
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|source| Error::file("make", dir, source))
}

/// This manager's number; drawn at the first start. The same number with an empty log would let it vote twice in one term.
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

async fn start_openraft(network: Network, log: &Log, machine: Machine, joins: bool) -> Result<OpenRaft, Error> {
    let id = network.id;
    let stopped = |error: &dyn std::fmt::Display| Error::Stopped { reason: error.to_string() };
    let config = Arc::new(config().validate().map_err(|error| stopped(&error))?);
    let raft = OpenRaft::new(id, config, network, log.clone(), machine).await.map_err(|error| stopped(&error))?;
    let is_member = raft.is_initialized().await.map_err(|error| stopped(&error))?;
    if joins && (!is_member || !is_alone(&raft)) {
        // Others have the leader, and everything that this one lacks: there is nothing to wait for.
        raft.runtime_config().tick(true);
        return Ok(raft);
    }
    if !is_member {
        let members = BTreeMap::from([(id, Address::default())]);
        raft.initialize(members).await.map_err(|error| stopped(&error))?;
    } else if is_alone(&raft) {
        raft.trigger().elect(false).await.map_err(|error| stopped(&error))?;
    } else {
        raft.runtime_config().tick(true);
    }
    let recovered = raft.wait_for_recovery(Some(START)).await;
    // What ended Raft says more than that it ended.
    if let Err(fatal) = &raft.metrics().borrow_watched().running_state {
        return Err(stopped(fatal));
    }
    recovered.map_err(|_| Error::NotReady { seconds: START.as_secs() })?;
    Ok(raft)
}
