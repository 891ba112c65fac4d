//! Backs up the cluster itself, and rebuilds it from such a backup.
//!
//! - `plan`, `forecast`: when the cluster is backed up, and where lost volumes are restored. Pure
//! - `save`, `images`: write a backup
//! - `load`, `choice`: find and read a backup, on a node that is in no cluster yet
//! - `adopt`: gives a new target the backups of volumes that its location already has
//! - `former_passwords`: lets a target's new password open the states that were saved earlier
//! - `report`: the status and the notes of a rebuild
//!
//! A snapshot has the files [`STATE_FILE`] and [`CONTENTS_FILE`], and one for each blob of an image.

pub(super) mod adopt;
pub(super) mod choice;
mod forecast;
pub mod format;
pub(super) mod former_passwords;
mod images;
mod load;
pub mod plan;
mod report;
pub(super) mod save;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::backup::Outcome;
use backup::job::ReadStream;
use backup::{Password, SharedStore};
use bytes::Bytes;
use model::{BackupKind, BackupRepository, RepositoryId, UnlockKey};
use tokio::sync::mpsc;
use tonic::Status;

use super::claims::Claimant;
use super::session::Session;
use crate::error::status::to_status;
use crate::raft::store::id_source;
use crate::state::codec;

pub use images::blobs_of;
pub use load::SavedCluster;
pub(super) use load::list_snapshots;
pub use report::status;
pub(crate) use save::back_up;

/// The directory of a target that has the repositories of clusters. A rebuild lists it, so it has nothing else.
const DIRECTORY: &str = "clusters";
/// The state, in the format of `orca swarm backup`.
const STATE_FILE: &str = "state";
/// An [`api::backup::ClusterContents`].
const CONTENTS_FILE: &str = "contents";
/// How long a volume's first backup waits for that of the cluster. The latter may have large images, or be queued
/// behind a verification that waits for the volume.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the key of [`STATE_FILE`], which keeps `restic restore` from writing secrets in the clear. The repository's
/// own key slows down guessing.
fn state_key(password: &Password) -> UnlockKey {
    UnlockKey::new(codec::digest_of(format!("orca cluster state {}", password.0).as_bytes()))
}

/// One backup of a cluster.
#[derive(Clone)]
struct Reader {
    files: SharedStore,
    password: Password,
    snapshot: String,
}

impl Reader {
    async fn stream(&self, name: &str, output: mpsc::Sender<Bytes>) -> Result<(), backup::Error> {
        let Self { files, password, snapshot } = self.clone();
        backup::run(ReadStream { password, snapshot, name: name.to_owned(), output }, files).await
    }

    async fn read(&self, name: &str) -> Result<Vec<u8>, backup::Error> {
        let (output, mut parts) = mpsc::channel::<Bytes>(1);
        let collect = async move {
            let mut all = Vec::new();
            while let Some(part) = parts.recv().await {
                all.extend_from_slice(&part);
            }
            Ok::<_, backup::Error>(all)
        };
        tokio::try_join!(self.stream(name, output), collect).map(|((), all)| all)
    }
}

/// Records the cluster's repository in each target that lacks one, unless the planner is faster.
pub(crate) async fn create_repositories(session: &Session) -> Result<(), Status> {
    let mut ids = id_source().map_err(|error| to_status(&error))?;
    let missing = plan::missing_repositories(&session.state(), session.runner.store.node(), &mut ids);
    session.commit(missing).await.map(drop)
}

/// Backs the cluster up before the repository `id` is created, because a rebuild finds only those that its state names.
pub(super) async fn announce(session: &Session, id: RepositoryId) -> Result<(), Status> {
    // This backup is not the user's, and may outlast the request.
    let session = Session::new(session.runner.clone(), String::new())?;
    create_repositories(&session).await?;

    let volume = session.repository(id)?;
    let Some(own) = plan::unaware_of(&session.state(), &volume) else { return Ok(()) };
    let claim = session.runner.claims.claim(Claimant::Cluster, [own].into())?;
    let saving = session.spawn(claim, back_up_if_unaware(session.clone(), volume));

    // A failure is recorded and retried, and must not leave the volume without a backup too.
    let _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, saving).await;
    Ok(())
}

/// Checks again, so that the volumes that have waited together share one backup of the cluster.
async fn back_up_if_unaware(session: Session, volume: Arc<BackupRepository>) -> Result<Outcome, Status> {
    let ids = Vec::from_iter(plan::unaware_of(&session.state(), &volume));
    back_up(session, ids, BackupKind::Scheduled).await
}

/// Returns the repositories from which lost volumes have yet to be restored.
pub(super) fn awaited_repositories(session: &Session) -> BTreeSet<RepositoryId> {
    let state = session.state();
    state.lost_volumes().filter_map(|copy| state.backup_of_lost(copy)).map(|it| it.id).collect()
}
