//! The context of an operation. It is valid for one term of this leader.

use std::sync::Arc;
use std::time::Duration;

use api::backup::{Outcome, Progress};
use model::{BackupOperation, BackupRepository, RepositoryId};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Status;

use super::claims::Claim;
use super::{Runner, STORE_RETRY, records};
use crate::error::Error;
use crate::error::status::to_status;
use crate::raft::Leadership;
use crate::raft::store::{RequestMeta, now};
use crate::state::backups::BackupChange;
use crate::state::{ApplyError, Command, State};

/// The time limit of an operation, in hours.
pub const RUN_HOURS_MAX: u64 = 48;

/// Gives an operation access to the records, in the name of the user who started it.
#[derive(Clone)]
pub struct Session {
    pub runner: Arc<Runner>,
    pub progress: Option<mpsc::Sender<Progress>>,
    /// Whether a deployer has started the operation.
    pub is_deployer: bool,
    term: u64,
    actor: String,
}

impl Session {
    /// Fails unless this manager is the leader.
    pub fn new(runner: Arc<Runner>, actor: String) -> Result<Self, Status> {
        let leadership = runner.store.leadership().borrow().clone();
        let Leadership::Leader { term } = leadership else { return Err(to_status(&Error::NotLeader)) };
        Ok(Self { runner, progress: None, is_deployer: false, term, actor })
    }

    /// Returns the current state.
    pub fn state(&self) -> Arc<State> {
        self.runner.store.snapshot()
    }

    /// Returns the current record of a repository.
    pub fn repository(&self, id: RepositoryId) -> Result<Arc<BackupRepository>, Status> {
        let found = self.state().backups.repositories.get(&id).cloned();
        found.ok_or_else(|| Status::not_found("the backups or their target were removed meanwhile"))
    }

    fn is_own_term(&self, leadership: &Leadership) -> bool {
        matches!(leadership, Leadership::Leader { term } if *term == self.term)
    }

    /// Returns whether the term lasts, and a quorum has confirmed it recently.
    pub async fn still_leads(&self) -> bool {
        let store = &self.runner.store;
        let is_confirmed = store.raft().is_confirmed() || store.raft().confirm_leadership().await;
        let leadership = store.leadership().borrow().clone();
        is_confirmed && self.is_own_term(&leadership)
    }

    async fn deposed(&self) {
        let _ = self.runner.store.leadership().wait_for(|now| !self.is_own_term(now)).await;
    }

    /// Sends progress to the client, unless it is gone or slow.
    pub fn report(&self, progress: Progress) {
        if let Some(client) = &self.progress {
            let _ = client.try_send(progress);
        }
    }

    /// Reports the start of a step.
    pub fn begin(&self, volume: &str, step: &str) {
        self.report(Progress { volume: volume.to_owned(), step: step.to_owned(), ..Progress::default() });
    }

    /// Runs `operation` when `claim` has its turn, for as long as the term lasts. Dropping the result does not stop it.
    pub fn spawn(
        &self,
        claim: Claim,
        operation: impl Future<Output = Result<Outcome, Status>> + Send + 'static,
    ) -> JoinHandle<Result<Outcome, Status>> {
        let session = self.clone();
        let operation = Box::pin(operation);
        tokio::spawn(async move {
            if !claim.has_turn() {
                session.begin("", "Waiting for another operation");
            }

            let in_turn = async {
                claim.turn().await;
                operation.await
            };
            tokio::select! {
                result = in_turn => result,
                () = claim.displaced() => Ok(Outcome::default()),
                () = session.deposed() => Err(interrupted()),
            }
        })
    }

    /// Commits `changes` as one entry. Returns `false` if a record has changed since it was read.
    pub async fn commit(&self, changes: Vec<BackupChange>) -> Result<bool, Status> {
        if changes.is_empty() {
            return Ok(true);
        }

        let meta = RequestMeta { actor: self.actor.clone(), request_id: 0 };
        match self.runner.store.propose_for(&meta, changes.into_iter().map(Command::ChangeBackups).collect()).await {
            Ok(_) => Ok(true),
            Err(Error::Rejected(ApplyError::Stale { .. })) => Ok(false),
            Err(error) => Err(to_status(&error)),
        }
    }

    /// Applies `change` to the records of `ids`, in one entry.
    pub async fn update(
        &self,
        ids: &[RepositoryId],
        change: impl Fn(&mut BackupRepository) + Send + Sync,
    ) -> Result<(), Status> {
        loop {
            let mut changes = Vec::new();
            for id in ids {
                let current = self.repository(*id)?;
                let mut next = BackupRepository::clone(&current);
                change(&mut next);
                if next != *current {
                    changes.push(BackupChange::PutRepository(Box::new(next)));
                }
            }

            if self.commit(changes).await? {
                return Ok(());
            }
        }
    }

    /// Runs `work` with a time limit, and records its failure in the repositories `ids`.
    pub async fn attempt<T: Send>(
        &self,
        operation: BackupOperation,
        ids: &[RepositoryId],
        work: impl Future<Output = Result<T, Status>> + Send,
    ) -> Result<T, Status> {
        let status = match tokio::time::timeout(Duration::from_secs(RUN_HOURS_MAX * 3600), work).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded(format!("the operation took more than {RUN_HOURS_MAX} hours")),
        };

        let volume = ids.first().and_then(|id| self.repository(*id).ok()).map(|it| it.volume.clone());
        tracing::warn!(%operation, volume, error = status.message(), "an operation on backups failed");
        if self.update(ids, |it| records::fail(it, operation, status.message(), now())).await.is_err() {
            // Without the record, the planner would retry immediately.
            tokio::time::sleep(STORE_RETRY).await;
        }
        Err(status)
    }
}

/// Returns the error of an operation whose term has ended.
pub fn interrupted() -> Status {
    Status::aborted("the operation was interrupted, because the leader has changed or stopped: run the command again")
}
