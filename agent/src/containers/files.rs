//! Access to a container's files for `cp`, `diff`, `export` and `commit`.

use std::path::PathBuf;
use std::sync::Arc;

use model::ContainerId;
use tokio::sync::OwnedMutexGuard;

use super::ContainerManager;
use crate::archive::{ArchiveRequest, FileOperation, HelperProcess, Output, RootfsSource};
use crate::offload::blocking;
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
    holder: String,
}

impl Drop for MountGuard {
    fn drop(&mut self) {
        let executor = self.executor.clone();
        let holder = std::mem::take(&mut self.holder);
        // Use a dedicated thread, because unmounting a network filesystem can block.
        let release = move || executor.volumes().mounts().release(&holder);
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

        let holder = format!("files-{}", crate::random::bits128()?);
        let mount_guard = MountGuard { executor: executor.clone(), holder: holder.clone() };
        let source = self.rootfs_source(&record, scope, holder).await?;
        let request = ArchiveRequest { site: source, task };
        let (process, output) = HelperProcess::start(executor.file_helper_command(), &record.name, &request).await?;
        Ok(FileTask { process, output, start_lock, mount_guard })
    }

    async fn rootfs_source(&self, record: &ContainerRecord, scope: FileScope, holder: String) -> Result<RootfsSource> {
        let executor = &self.shared.executor;
        let container = record.id.to_string();
        match (scope, self.pid(record.id)) {
            (FileScope::Read | FileScope::Write, Some(pid)) => Ok(RootfsSource::Running { pid, container }),
            (FileScope::RootfsOnly, Some(pid)) => {
                Ok(RootfsSource::Own { pid, container, rootfs: executor.mounted_root(record.id) })
            }
            (scope, None) if scope != FileScope::Layers => {
                let with_mounts = scope != FileScope::RootfsOnly;
                let writable = scope == FileScope::Write;
                executor.clone().stopped_rootfs_source(record.clone(), with_mounts, writable, holder).await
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

    /// Runs `work` while the containers are paused, and unpauses them afterwards even if `work` fails.
    ///
    /// A container that is already paused stays paused. If the daemon exits in between, the next daemon unpauses the
    /// container.
    ///
    /// # Errors
    /// Fails if a container cannot be paused or if `work` fails.
    pub async fn while_paused<T>(&self, ids: &[ContainerId], work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut paused = Vec::new();
        for &id in ids.iter().filter(|id| self.pid(**id).is_some()) {
            let bundle = self.bundle(id);
            if !is_running(&bundle).await? {
                continue;
            }

            match PauseGuard::freeze(bundle.clone()).await {
                Ok(guard) => paused.push((id, guard)),
                // The container has exited, or a user has paused it, since the check.
                Err(Error::ShimClient(shim_client::ShimClientError::Refused(failure)))
                    if failure.class == model::shim::ErrorClass::WrongState =>
                {
                    continue;
                }
                Err(Error::ShimClient(error)) if error.is_gone() && !is_running(&bundle).await? => continue,
                Err(error) => return Err(error),
            }
            self.emit_event(id, "pause", &[]);
        }

        let done = work.await;
        for (id, thaw) in paused {
            thaw.release().await?;
            self.emit_event(id, "unpause", &[]);
        }
        done
    }

    /// Unpauses a container that the previous daemon paused temporarily and did not unpause. Returns whether it did so.
    pub(super) async fn undo_temporary_pause(&self, id: ContainerId) -> bool {
        let bundle = self.bundle(id);
        if !tokio::fs::try_exists(bundle.join(MARKER)).await.unwrap_or(false) {
            return false;
        }
        let thawed = PauseGuard { bundle, armed: true }.release().await;
        if let Err(error) = &thawed {
            tracing::warn!(container = %id.short(), %error, "failed to unpause a temporarily paused container: use `orca unpause`");
        }
        thawed.is_ok()
    }
}

async fn is_running(bundle: &std::path::Path) -> Result<bool> {
    match shim_client::state(bundle).await {
        Err(error) if error.is_gone() => Ok(false),
        state => Ok(state?.status == model::shim::Status::Running),
    }
}

/// The name of the file in a bundle that marks the container as only temporarily paused.
const MARKER: &str = "frozen-for-commit";

/// Unpauses a container on request, or when the guard is dropped.
struct PauseGuard {
    bundle: PathBuf,
    armed: bool,
}

impl PauseGuard {
    async fn freeze(bundle: PathBuf) -> Result<Self> {
        // Create the guard on the thread that writes the marker, so that the marker is removed even if this future is
        // cancelled during the write.
        let mark = move || {
            let marker = bundle.join(MARKER);
            std::fs::write(&marker, "").map_err(Error::io("write", &marker))?;
            Ok(Self { bundle, armed: true })
        };

        let mut thaw = blocking("pausing a container", mark).await?;
        let frozen = shim_client::pause(&thaw.bundle).await;
        // The container was not paused, or a user has just paused it. A user's pause must not be undone.
        if let Err(shim_client::ShimClientError::Refused(_)) = &frozen {
            thaw.armed = false;
            let _ = tokio::fs::remove_file(thaw.bundle.join(MARKER)).await;
        }

        frozen?;
        Ok(thaw)
    }

    async fn release(mut self) -> Result<()> {
        let thawed = Self::thaw(&self.bundle).await;
        // Disarm only now, so that `drop` still unpauses if this future is cancelled.
        self.armed = false;
        thawed
    }

    async fn thaw(bundle: &std::path::Path) -> Result<()> {
        let thawed = match shim_client::resume(bundle).await {
            // The container has exited or is already unpaused.
            Err(error) if error.is_gone() || matches!(error, shim_client::ShimClientError::Refused(_)) => Ok(()),
            done => done.map_err(Error::from),
        };
        let _ = tokio::fs::remove_file(bundle.join(MARKER)).await;
        thawed
    }
}

impl Drop for PauseGuard {
    fn drop(&mut self) {
        if self.armed
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let bundle = self.bundle.clone();
            runtime.spawn(async move { Self::thaw(&bundle).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use model::shim::{ErrorClass, Reply, Request};
    use rustix::fs::{CWD, FileType, Mode};

    use super::*;
    use crate::shim_client::tests::{failure, request, send_reply, shim};

    #[tokio::test]
    async fn cancelled_unpause_is_retried_on_drop() {
        let shim = shim();
        let thaw = PauseGuard { bundle: shim.bundle.clone(), armed: true };
        // The fake shim never responds.
        let _first = tokio::select! {
            _ = thaw.release() => panic!("the unpause finished without a response from the shim"),
            first = shim.accept() => first,
        };
        assert!(matches!(request(&mut shim.accept().await).await, Request::Resume));
    }

    #[tokio::test]
    async fn stalled_marker_write_does_not_block_the_runtime() {
        let shim = shim();
        let marker = shim.bundle.join(MARKER);
        // Opening a FIFO for writing blocks until it has a reader, like a write to a stalled disk.
        rustix::fs::mknodat(CWD, &marker, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        let (progress, progressed) = std::sync::mpsc::channel();
        let reader = std::thread::spawn(move || {
            let is_responsive = progressed.recv_timeout(Duration::from_secs(30)).is_ok();
            std::fs::read(marker).unwrap();
            is_responsive
        });

        let mut freeze = Box::pin(PauseGuard::freeze(shim.bundle.clone()));
        assert!(freeze.as_mut().now_or_never().is_none());
        // Cancel the pause while the write is stalled, then let the write finish.
        drop(freeze);
        let _ = progress.send(());
        assert!(reader.join().unwrap(), "the write blocked the runtime's thread");

        // The guard still cleans up after the cancelled pause.
        assert!(matches!(request(&mut shim.accept().await).await, Request::Resume));
    }

    #[tokio::test]
    async fn refused_temporary_pause_does_not_undo_user_pause() {
        let shim = shim();
        let refuses = async {
            let mut stream = shim.accept().await;
            assert!(matches!(request(&mut stream).await, Request::Pause));
            send_reply(&mut stream, &Reply::Error(failure(ErrorClass::WrongState))).await;
        };

        let (thaw, ()) = tokio::join!(PauseGuard::freeze(shim.bundle.clone()), refuses);
        assert!(thaw.is_err());
        assert!(
            !shim.bundle.join(MARKER).exists(),
            "a leftover marker would make the next daemon unpause the container"
        );
    }
}
