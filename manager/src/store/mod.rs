//! The store: the replicated state as the other rooms use it. Reads are free and consistent; changes are proposed and come back
//! applied or refused.

pub(crate) mod replica;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use model::{ClusterId, KeptKey, NodeId, Timestamp};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::watch;

use crate::error::Error;
use crate::metrics::Proposals;
use crate::raft::{Leadership, Peers, Raft, RaftConfig, Reply};
use crate::state::codec::CodecError;
use crate::state::{Command, Entry, Event, IdSource, Refusal, State, codec};
use replica::{Shared, StateReplica};

/// What came of a proposal.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The state before.
    pub before: Arc<State>,
    /// The state after.
    pub after: Arc<State>,
    /// What was touched.
    pub events: Vec<Event>,
}

/// Who wants a change, and by which request.
#[derive(Debug, Clone, Default)]
pub struct Asked {
    /// As the journal names them; empty: the managers themselves.
    pub by: String,
    /// The request's number; 0: none. However often it is proposed, it changes the state once.
    pub request: u64,
}

/// The replicated state.
pub struct Store {
    node: NodeId,
    /// What this manager knows of the log.
    level: u32,
    raft: Raft,
    shared: Arc<Shared>,
    /// The state's version, when it has changed.
    news: watch::Sender<u64>,
    proposals: Proposals,
}

impl Store {
    /// Opens the store under `data_dir`, a new one at the first start, and waits until everything that was ever acknowledged is
    /// in the state.
    ///
    /// # Errors
    /// Files that can't be read or written, each by name.
    pub async fn open(
        data_dir: &Path,
        node: NodeId,
        peers: Peers,
        joins: Option<ClusterId>,
        unlock: Option<KeptKey>,
    ) -> Result<Self, Error> {
        let (shared, level) = (Arc::new(Shared::default()), peers.level());
        let config = RaftConfig { dir: data_dir.join(crate::manager::RAFT), node, peers, joins, unlock };
        let raft = Raft::start(config, Box::new(StateReplica::new(shared.clone(), level))).await?;
        let versions = shared.watch();
        let news = watch::Sender::new(*versions.borrow());
        tokio::spawn(replica::spread(versions, news.clone()));
        Ok(Self { node, level, raft, shared, news, proposals: Proposals::default() })
    }

    /// What this manager knows of the log.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// This manager's part in Raft.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Managers that the leader has not heard of lately; only the leader knows.
    pub fn unreachable(&self) -> Vec<NodeId> {
        let silent = self.raft.unreachable();
        if silent.is_empty() {
            return Vec::new();
        }
        let state = self.snapshot();
        let is_silent =
            |node: &&model::Node| node.manager.as_ref().is_some_and(|manager| silent.contains(&manager.raft));
        state.nodes.values().filter(is_silent).map(|node| node.id).collect()
    }

    /// The cluster that the store is of.
    pub fn cluster(&self) -> ClusterId {
        self.raft.cluster()
    }

    /// The state as it is now.
    pub fn snapshot(&self) -> Arc<State> {
        self.shared.state()
    }

    /// The state's version, and changes of it: each, or a later one, is told within moments.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }

    /// Whether this manager leads, and changes of that.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.raft.leadership()
    }

    /// Whether this manager leads now.
    pub fn leads(&self) -> bool {
        matches!(*self.raft.leadership().borrow(), Leadership::Leads { .. })
    }

    /// Waits until Raft has ended.
    pub async fn stopped(&self) {
        // An error means that its last task is gone too.
        let _ = self.raft.leadership().wait_for(|now| matches!(now, Leadership::Stopped { .. })).await;
    }

    /// Makes all of the changes, or none.
    ///
    /// # Errors
    /// [`Error::Refused`] by the state, [`Error::NotLeader`], [`Error::DiskFull`], [`Error::TooLarge`]; [`Error::Uncertain`] when
    /// only time will tell.
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Applied, Error> {
        self.propose_for(&Asked::default(), commands).await
    }

    /// The same for somebody. What was done already is told as done, with nothing touched.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub async fn propose_for(&self, asked: &Asked, commands: Vec<Command>) -> Result<Applied, Error> {
        let begin = std::time::Instant::now();
        let level = self.level_for(&commands);
        // What nodes tell of themselves is true for older managers without what they do not know.
        let are_news =
            commands.iter().all(|it| matches!(it, Command::RegisterNode { .. } | Command::ReportStatuses { .. }));
        let asked = if self.shared.state().keeps_history() { asked.clone() } else { Asked::default() };
        let Asked { by, request } = asked;
        let mut entry = codec::encode_entry(&Entry { by, request, ..Entry::new(now(), commands) });
        if let Err(CodecError::Unknown { what }) = codec::check_entry(level, &entry) {
            entry = match codec::known_entry(level, &entry) {
                Ok(known) if are_news => known,
                _ => return Err(Refusal::Level { what, level }.into()),
            };
        }
        let result = match self.raft.propose(entry).await {
            Ok(Reply::Applied(applied)) => Ok(*applied),
            Ok(Reply::Refused(refusal)) => Err(refusal.into()),
            Ok(Reply::Nothing) => Err(Error::Stopped { reason: "raft gave no answer to a proposal".into() }),
            Err(error) => Err(error),
        };
        self.proposals.count(&result, begin.elapsed());
        result
    }

    /// What every manager knows that has to apply these: more than before, if they say so.
    fn level_for(&self, commands: &[Command]) -> u32 {
        let raised = commands.iter().find_map(|command| match command {
            Command::SetLevel { level } => Some(*level),
            _ => None,
        });
        let now = || self.shared.state().cluster.as_ref().map_or(self.level, |cluster| cluster.level);
        raised.unwrap_or_else(now)
    }

    /// What came of proposals.
    pub fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    /// Ends Raft and closes the files.
    pub async fn shutdown(&self) {
        self.raft.shutdown().await;
    }
}

/// Wall time, read here and passed on as an argument.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

/// A source of ids that no other has.
///
/// # Errors
/// [`Error::Random`].
pub fn id_source() -> Result<IdSource, Error> {
    let mut bits = [0; 16];
    SystemRandom::new().fill(&mut bits).map_err(|_| Error::Random)?;
    Ok(IdSource::new(u128::from_le_bytes(bits)))
}
