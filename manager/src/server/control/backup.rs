//! Streams a backup while the cluster keeps running.

use api::control::{BackupChunk, BackupRequest};
use model::UnlockKey;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{ControlApi, to_status};
use crate::backups::cluster::format;
use crate::raft::store::now;
use crate::state::{ApplyError, Command};

/// The stream of backup chunks sent to a client.
pub type BackupStream = ReceiverStream<Result<BackupChunk, Status>>;

pub async fn backup(api: &ControlApi, request: BackupRequest) -> Result<BackupStream, Status> {
    let key: [u8; model::UNLOCK_KEY_LEN] =
        request.key.try_into().map_err(|_| Status::invalid_argument("the backup key must be 32 bytes long"))?;
    // The commit also keeps a manager that has unknowingly lost leadership from backing up a stale state.
    let state = api.store.propose(vec![Command::RecordBackup]).await.map_err(|error| to_status(&error))?.after;
    if state.cluster.as_ref().is_none_or(|cluster| cluster.identity.is_none()) {
        return Err(to_status(&ApplyError::NotInSwarm.into()));
    }

    let client_identity = api.signers.as_ref().and_then(|signers| signers.client_identity());
    let (sender, receiver) = mpsc::channel(2);
    tokio::task::spawn_blocking(move || {
        let send = |chunk: Result<BackupChunk, Status>| sender.blocking_send(chunk).is_ok();
        match format::create(&state, client_identity.as_deref(), &UnlockKey::new(key), now()) {
            Err(error) => _ = send(Err(to_status(&error))),
            Ok(mut chunks) => {
                _ = chunks.all(|chunk| send(chunk.map(|data| BackupChunk { data }).map_err(|error| to_status(&error))))
            }
        }
    });
    Ok(ReceiverStream::new(receiver))
}
