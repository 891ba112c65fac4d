//! The leader's access to a target.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use backup::{Entry, Error, ErrorKind, Prefix, SharedStore, Store};
use bytes::Bytes;
use model::{BackupRepository, RepositoryId};
use tokio::sync::Mutex;
use tonic::Status;

use super::session::Session;
use super::{connection, records, requests};
use crate::raft::store::now;
use crate::state::backups::StoredTarget;

/// The time limit of one call to a target.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A store that changes the target only while this manager leads. It accepts one new snapshot for each repository, and
/// records it as discarded first, so that pruning can distinguish interrupted runs from unknown backups.
pub struct Guard {
    pub target: StoredTarget,
    inner: SharedStore,
    session: Session,
    written: Mutex<BTreeMap<RepositoryId, String>>,
}

impl Guard {
    /// Connects to the target `name` for one operation.
    pub async fn open(session: &Session, name: &str) -> Result<Arc<Self>, Status> {
        let target = requests::target(&session.state(), name)?.clone();
        let inner = connection::connect(&session.runner, &target, false).await?;
        // A client's stream ends with the last sender, and the store may outlive the operation.
        let mut session = session.clone();
        session.progress = None;
        Ok(Arc::new(Self { target, inner, session, written: Mutex::default() }))
    }

    /// Returns the store of one repository.
    pub fn files_of(self: &Arc<Self>, repository: &BackupRepository) -> SharedStore {
        Arc::new(Prefix::new(self.clone(), &repository.path))
    }

    /// Returns the snapshot that this operation has sent to a repository.
    pub async fn snapshot_in(&self, id: RepositoryId) -> Option<String> {
        self.written.lock().await.get(&id).cloned()
    }

    async fn check_change(&self, name: &str) -> Result<(), Error> {
        // This also holds if the target and its records are removed during the operation.
        if self.target.adopted.keys().any(|path| name.starts_with(path.as_str())) {
            return Err(denied("backups that were made before the target was created are read-only"));
        }

        let state = self.session.state();
        if state.backups.all().any(|it| state.backups.is_read_only(it) && name.starts_with(&it.path)) {
            return Err(denied("the original cluster's backups are read-only until `orca backup target confirm NAME`"));
        }

        if self.session.still_leads().await { Ok(()) } else { Err(denied("this manager is no longer the leader")) }
    }

    async fn announce(&self, name: &str, path: &str, snapshot: &str) -> Result<(), Error> {
        let id = self.session.state().backups.all().find(|it| it.path == path).map(|it| it.id);
        let id = id.filter(|_| is_snapshot_id(snapshot)).ok_or_else(|| denied("this snapshot is not expected"))?;

        let mut written = self.written.lock().await;
        if let Some(first) = written.get(&id) {
            return if first == snapshot { Ok(()) } else { Err(denied("a backup has only one snapshot")) };
        }

        // A node could otherwise have an earlier snapshot pruned, by writing it again.
        match self.read(name, Some(0..1)).await {
            Ok(_) => return Err(denied("the snapshot exists already")),
            Err(error) if error.kind == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }

        let recorded = self.session.update(&[id], |it| records::discard(it, snapshot.to_owned(), now())).await;
        recorded.map_err(|status| Error::new(ErrorKind::Failed, status.message()))?;
        written.insert(id, snapshot.to_owned());
        Ok(())
    }
}

/// Returns whether `text` has the form of restic's IDs.
pub fn is_snapshot_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn denied(reason: &str) -> Error {
    Error::new(ErrorKind::Denied, reason)
}

async fn in_time<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
    result.map_err(|_| Error::new(ErrorKind::Unavailable, "the backup target does not respond"))?
}

#[tonic::async_trait]
impl Store for Guard {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        in_time(self.inner.list(directory)).await
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        in_time(self.inner.read(name, range)).await
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        if let Some((directory, file)) = name.rsplit_once('/')
            && let Some(path) = directory.strip_suffix("/snapshots")
        {
            self.announce(name, path, file).await?;
        }

        self.check_change(name).await?;
        in_time(self.inner.write(name, data)).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.check_change(name).await?;
        in_time(self.inner.delete(name)).await
    }
}
