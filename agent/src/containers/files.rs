//! Access to a container's files for `cp`, `diff`, `export` and `commit`.

use std::sync::Arc;

use model::ContainerId;
use model::shim::LOCK_FILE;
use tokio::sync::OwnedMutexGuard;

use super::ContainerManager;
use super::volume_writes::ActiveCopy;
use crate::archive::{ArchiveRequest, FileOperation, HelperProcess, Output, RootfsSource};
use crate::record::ContainerRecord;
use crate::{Error, Result, shim_client};

/// The view of a container's files that an operation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileScope {
    /// Read access to the files as the container sees them, including volumes.
    Read,
    /// Write access to the files as the container sees them, including volumes.
    Write,
    /// The container's root filesystem without any mounts.
    RootfsOnly,
    /// The container's writable layer and the image layers, as separate directories.
    Layers,
}

/// A running operation on a container's files.
pub struct FileTask {
    /// The helper process.
    pub process: HelperProcess,
    /// The helper's standard output.
    pub output: Output,
    /// Prevents the container from starting while its writable layer is modified.
    pub start_lock: Option<OwnedMutexGuard<()>>,
    /// Keeps the container's volumes mounted.
    pub mount_guard: MountGuard,
}

/// Releases volume mounts when dropped.
pub struct MountGuard {
    executor: Arc<crate::executor::Executor>,
    consumer: String,
    _copy: Option<ActiveCopy>,
}

impl Drop for MountGuard {
    fn drop(&mut self) {
        let executor = self.executor.clone();
        let consumer = std::mem::take(&mut self.consumer);
        // Use a dedicated thread, because unmounting a network filesystem can block.
        let release = move || executor.volumes().release_mounts(&consumer);
        if let Err(error) = std::thread::Builder::new().name("release".into()).spawn(release) {
            tracing::warn!(%error, "failed to release volumes; they stay mounted until the daemon restarts");
        }
    }
}

impl ContainerManager {
    /// Starts an operation on a container's files.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`]. Also fails if the container's files cannot be accessed.
    pub async fn files(&self, id: ContainerId, scope: FileScope, task: FileOperation) -> Result<FileTask> {
        let executor = &self.shared.executor;
        let mut start_lock = None;
        if scope == FileScope::Write && self.pid(id).is_none() {
            // Wait for any start in progress, and block later starts.
            start_lock = Some(executor.start_lock(id).lock_owned().await);
        }

        let record = self.shared.state.lock().get(id)?.record.clone();
        if record.image_id.is_empty() {
            let reason = "the container's image is not available yet".into();
            return Err(Error::Files { container: record.name, invalid: false, reason });
        }

        let consumer = format!("files-{}", crate::random::bits128()?);
        let copy = (scope == FileScope::Write).then(|| self.shared.announce_copy(&record));
        let mount_guard = MountGuard { executor: executor.clone(), consumer: consumer.clone(), _copy: copy };
        let source = self.rootfs_source(&record, scope, consumer).await?;
        let stored_ids = crate::bundle::KeepId::of(&record.spec, executor.host()).map(|kept| kept.map);
        let request = ArchiveRequest { site: source, stored_ids, task };
        let (process, output) = HelperProcess::start(executor.file_helper_command(), &record.name, &request).await?;
        Ok(FileTask { process, output, start_lock, mount_guard })
    }

    async fn rootfs_source(
        &self,
        record: &ContainerRecord,
        scope: FileScope,
        consumer: String,
    ) -> Result<RootfsSource> {
        let executor = &self.shared.executor;
        let lock = self.bundle(record.id).join(LOCK_FILE);
        match (scope, self.pid(record.id)) {
            (FileScope::Read | FileScope::Write, Some(pid)) => Ok(RootfsSource::Running { pid, lock }),
            (FileScope::RootfsOnly, Some(pid)) => {
                Ok(RootfsSource::Own { pid, lock, rootfs: executor.mounted_root(record.id) })
            }
            (scope, None) if scope != FileScope::Layers => {
                let with_mounts = scope != FileScope::RootfsOnly;
                let writable = scope == FileScope::Write;
                executor.clone().stopped_rootfs_source(record.clone(), with_mounts, writable, consumer).await
            }
            _ => executor.clone().layers_source(record.clone()).await,
        }
    }

    /// Returns the UID and GID of a container's user, or `None` if neither the container nor its image sets one.
    ///
    /// # Errors
    /// Fails if the container or the user does not exist.
    pub async fn configured_user(&self, id: ContainerId) -> Result<Option<(u32, u32)>> {
        self.shared.executor.clone().configured_user(self.record(id)?).await
    }

    /// Returns a container's record, for example to commit it as an image.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`].
    pub fn record(&self, id: ContainerId) -> Result<ContainerRecord> {
        Ok(self.shared.state.lock().get(id)?.record.clone())
    }

    /// Runs `work` while a container is paused. The pause ends even if `work` fails or the daemon exits, but a
    /// container that a user has paused stays paused. As in Docker, a container without a cgroup keeps running.
    ///
    /// # Errors
    /// Fails if the container cannot be paused or if `work` fails.
    pub async fn while_paused<T>(&self, id: ContainerId, work: impl Future<Output = Result<T>>) -> Result<T> {
        let bundle = self.bundle(id);
        if self.pid(id).is_none() || !self.can_pause(id) || !is_running(&bundle).await? {
            return work.await;
        }

        let Some(hold) = shim_client::hold(&bundle, None).await? else { return work.await };
        self.emit_event(id, "pause", &[]);
        let done = work.await;

        hold.release().await;
        self.emit_event(id, "unpause", &[]);
        done
    }
}

async fn is_running(bundle: &std::path::Path) -> Result<bool> {
    match shim_client::state(bundle).await {
        Err(error) if error.is_gone() => Ok(false),
        state => Ok(state?.status == model::shim::Status::Running),
    }
}
