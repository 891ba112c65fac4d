//! Backups of volumes, and their targets.

use std::time::Duration;

use api::backup::{
    CheckTargetRequest, CreateBackupRequest, CreateClusterBackupRequest, CreateTargetRequest, CreateTargetResponse,
    ListTargetsRequest, Progress, RemoveBackupRequest, RemoveTargetRequest, RestoreBackupRequest, Selector,
    UpdateTargetRequest,
};
use api::client::{Connection, status_message};
use model::{BackupRepository, BackupTarget};
use tonic::{Code, Response, Status, Streaming};

use crate::Result;

/// The time that a standalone node gets to report a new volume. Only in a swarm does its creation wait for that.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The result of an operation on backups.
#[derive(Debug)]
pub struct Outcome {
    /// The repositories, each with only the backups that the operation concerned.
    pub repositories: Vec<BackupRepository>,
    /// Sentences for the user.
    pub notes: Vec<String>,
}

/// An operation that the leader runs. Dropping it does not cancel it.
pub struct Operation(Streaming<Progress>);

impl Operation {
    fn new(response: Response<Streaming<Progress>>) -> Self {
        Self(response.into_inner())
    }

    /// Calls `report` with each step, until the operation ends.
    pub async fn follow(mut self, mut report: impl FnMut(&Progress)) -> Result<Outcome> {
        let reason = loop {
            match self.0.message().await {
                Ok(Some(Progress { outcome: Some(outcome), .. })) => {
                    let repositories = outcome.repositories.into_iter().map(BackupRepository::try_from);
                    let repositories = repositories.collect::<Result<_, api::Error>>()?;
                    return Ok(Outcome { repositories, notes: outcome.notes });
                }
                Ok(Some(progress)) if progress.step.is_empty() => {}
                Ok(Some(progress)) => report(&progress),
                Ok(None) => break "the leader has stopped reporting".to_owned(),
                // Only a failure of the connection has a source.
                Err(status) if std::error::Error::source(&status).is_some() => break status_message(&status),
                Err(status) => return Err(status.into()),
            }
        };
        let advice = "check `orca backup ls`, and repeat the command unless the next leader has finished it";
        Err(Status::unknown(format!("{reason}. The result is unknown: {advice}")).into())
    }
}

/// Tests and stores a target. The response has its password, if the leader has generated it.
pub async fn create_target(
    client: &mut Connection,
    request: CreateTargetRequest,
) -> Result<CreateTargetResponse, Status> {
    Ok(client.backups.create_target(request).await?.into_inner())
}

/// Changes the settings of a target that `request` has. Returns sentences for the user.
pub async fn update_target(client: &mut Connection, request: UpdateTargetRequest) -> Result<Vec<String>, Status> {
    Ok(client.backups.update_target(request).await?.into_inner().notes)
}

/// Checks that `password` is that of a target, and opens its location.
pub async fn check_target(client: &mut Connection, name: String, password: String) -> Result<(), Status> {
    client.backups.check_target(CheckTargetRequest { name, password }).await.map(drop)
}

/// Forgets a target and its backups. Deletes no files.
pub async fn remove_target(client: &mut Connection, name: String, force: bool) -> Result<(), Status> {
    client.backups.remove_target(RemoveTargetRequest { name, force }).await.map(drop)
}

/// Returns all targets.
pub async fn targets(client: &mut Connection) -> Result<Vec<BackupTarget>, Status> {
    let targets = client.backups.list_targets(ListTargetsRequest {}).await?.into_inner().targets;
    Ok(targets.into_iter().map(BackupTarget::try_from).collect::<Result<_, api::Error>>()?)
}

/// Returns the matching repositories, each with its matching backups.
pub async fn list(client: &mut Connection, selector: Selector) -> Result<Vec<BackupRepository>> {
    let mut stream = client.backups.list_backups(selector).await?.into_inner();
    let mut repositories = Vec::new();
    while let Some(repository) = stream.message().await? {
        repositories.push(BackupRepository::try_from(repository)?);
    }
    Ok(repositories)
}

/// Starts a backup.
pub async fn create(client: &mut Connection, request: CreateBackupRequest) -> Result<Operation, Status> {
    let result = client.backups.create_backup(request.clone()).await;
    if result.as_ref().is_err_and(|status| status.code() == Code::NotFound) {
        tokio::time::sleep(REPORT_DELAY).await;
        return client.backups.create_backup(request).await.map(Operation::new);
    }
    result.map(Operation::new)
}

/// Starts a backup of the cluster to `target`, or to all targets if that is empty.
pub async fn create_of_cluster(client: &mut Connection, target: String) -> Result<Operation, Status> {
    client.backups.create_cluster_backup(CreateClusterBackupRequest { target }).await.map(Operation::new)
}

/// Starts a restore.
pub async fn restore(client: &mut Connection, request: RestoreBackupRequest) -> Result<Operation, Status> {
    client.backups.restore_backup(request).await.map(Operation::new)
}

/// Confirms that the matching volumes were replaced on purpose.
pub async fn accept_replacement(client: &mut Connection, selector: Selector) -> Result<Operation, Status> {
    client.backups.accept_replacement(selector).await.map(Operation::new)
}

/// Starts reading all data of the matching backups.
pub async fn verify(client: &mut Connection, selector: Selector) -> Result<Operation, Status> {
    client.backups.verify_backups(selector).await.map(Operation::new)
}

/// Starts removing the matching backups. The last good backup of a volume needs `force`.
pub async fn remove(client: &mut Connection, selector: Selector, force: bool) -> Result<Operation, Status> {
    client.backups.remove_backup(RemoveBackupRequest { selector: Some(selector), force }).await.map(Operation::new)
}
