//! Access to a container's files for `cp`, `diff`, `export` and `commit`.

use std::path::PathBuf;
use std::sync::Arc;

use model::ContainerId;
use tokio::sync::OwnedMutexGuard;

use super::{Containers, Record};
use crate::files::{Order, Output, Process, Site, Task};
use crate::{Error, Result, shim_client};

/// The view of a container's files that an operation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Read access to the files as the container sees them, including volumes.
    Seen,
    /// Write access to the files as the container sees them, including volumes.
    Written,
    /// The container's root filesystem without any mounts.
    Own,
    /// The container's writable layer and the image layers, as separate directories.
    Layers,
}

/// A running operation on a container's files.
pub struct FileTask {
    /// The helper process.
    pub process: Process,
    /// The helper's standard output.
    pub output: Output,
    /// Prevents the container from starting while its writable layer is modified.
    pub alone: Option<OwnedMutexGuard<()>>,
    /// Keeps the container's volumes mounted.
    pub hold: Hold,
}

/// Releases volume mounts when dropped.
pub struct Hold {
    executor: Arc<crate::executor::Executor>,
    holder: String,
}

impl Drop for Hold {
    fn drop(&mut self) {
        let (executor, holder) = (self.executor.clone(), std::mem::take(&mut self.holder));
        // Use a dedicated thread, because unmounting a network filesystem can block.
        let release = move || executor.volumes().held().release(&holder);
        if let Err(error) = std::thread::Builder::new().name("release".into()).spawn(release) {
            tracing::warn!(%error, "failed to release volumes; they stay mounted until the daemon restarts");
        }
    }
}

impl Containers {
    /// Starts an operation on a container's files.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`]. Also fails if the container's files cannot be accessed.
    pub async fn files(&self, id: ContainerId, reach: Reach, task: Task) -> Result<FileTask> {
        let executor = &self.shared.executor;
        let mut alone = None;
        if reach == Reach::Written && self.pid(id).is_none() {
            // Wait for any start in progress, and block later starts.
            alone = Some(executor.exclusive(id).lock_owned().await);
        }
        let record = self.shared.state().get(id)?.record.clone();
        if record.image_id.is_empty() {
            let reason = "the container's image is not available yet".into();
            return Err(Error::Files { container: record.name, invalid: false, reason });
        }
        let holder = format!("files-{}", crate::random::bits128()?);
        let hold = Hold { executor: executor.clone(), holder: holder.clone() };
        let site = self.site(&record, reach, holder).await?;
        let order = Order { site, task };
        let (process, output) = Process::start(executor.files_program(), &record.name, &order).await?;
        Ok(FileTask { process, output, alone, hold })
    }

    async fn site(&self, record: &Record, reach: Reach, holder: String) -> Result<Site> {
        let executor = &self.shared.executor;
        let container = record.id.to_string();
        match (reach, self.pid(record.id)) {
            (Reach::Seen | Reach::Written, Some(pid)) => Ok(Site::Running { pid, container }),
            (Reach::Own, Some(pid)) => Ok(Site::Own { pid, container, rootfs: executor.mounted_root(record.id) }),
            (reach, None) if reach != Reach::Layers => {
                let (with_mounts, lasting) = (reach != Reach::Own, reach == Reach::Written);
                executor.clone().stopped_site(record.clone(), with_mounts, lasting, holder).await
            }
            _ => executor.clone().layers_site(record.clone()).await,
        }
    }

    /// Returns a container's record, for example to commit it as an image.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`].
    pub fn record(&self, id: ContainerId) -> Result<Record> {
        Ok(self.shared.state().get(id)?.record.clone())
    }

    /// Runs `work` while the container is paused, and unpauses it afterwards even if `work` fails.
    ///
    /// A container that is already paused stays paused. If the daemon exits in between, the next daemon unpauses the
    /// container.
    ///
    /// # Errors
    /// Fails if the container cannot be paused or if `work` fails.
    pub async fn frozen<T>(&self, id: ContainerId, work: impl Future<Output = Result<T>>) -> Result<T> {
        let bundle = self.bundle(id);
        let running = self.pid(id).is_some();
        let free = running && shim_client::state(&bundle).await?.status == model::shim::Status::Running;
        if !free {
            return work.await;
        }
        let thaw = Thaw::freeze(bundle).await?;
        let done = work.await;
        thaw.now().await?;
        done
    }

    /// Unpauses a container that the previous daemon paused temporarily and did not unpause. Returns whether it did so.
    pub(super) async fn thaw_left_frozen(&self, id: ContainerId) -> bool {
        let bundle = self.bundle(id);
        if !bundle.join(MARKER).exists() {
            return false;
        }
        let thawed = Thaw { bundle, armed: true }.now().await;
        if let Err(error) = &thawed {
            tracing::warn!(container = %id.short(), %error, "failed to unpause a temporarily paused container: use `orca unpause`");
        }
        thawed.is_ok()
    }
}

/// The name of the file in a bundle that marks the container as only temporarily paused.
const MARKER: &str = "frozen-for-commit";

/// Unpauses a container on request, or when the guard is dropped.
struct Thaw {
    bundle: PathBuf,
    armed: bool,
}

impl Thaw {
    async fn freeze(bundle: PathBuf) -> Result<Self> {
        let marker = bundle.join(MARKER);
        std::fs::write(&marker, "").map_err(Error::io("write", &marker))?;
        let mut thaw = Self { bundle, armed: true };
        let frozen = shim_client::pause(&thaw.bundle).await;
        // The container was not paused, or a user has just paused it. A user's pause must not be undone.
        if let Err(shim_client::ShimClientError::Refused(_)) = &frozen {
            thaw.armed = false;
            let _ = std::fs::remove_file(&marker);
        }
        frozen?;
        Ok(thaw)
    }

    async fn now(mut self) -> Result<()> {
        let thawed = Self::thaw(&self.bundle).await;
        // Disarm only now, so that `drop` still unpauses if this future is cancelled.
        self.armed = false;
        thawed
    }

    async fn thaw(bundle: &std::path::Path) -> Result<()> {
        let thawed = match shim_client::resume(bundle).await {
            // The container has exited or is already unpaused.
            Err(shim_client::ShimClientError::NotRunning { .. } | shim_client::ShimClientError::Refused(_)) => Ok(()),
            done => done.map_err(Error::from),
        };
        let _ = std::fs::remove_file(bundle.join(MARKER));
        thawed
    }
}

impl Drop for Thaw {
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
    use model::shim::{ErrorClass, Reply, Request};

    use super::*;
    use crate::shim_client::tests::{failure, request, say, shim};

    #[tokio::test]
    async fn a_thaw_that_is_cut_off_is_done_all_the_same() {
        let shim = shim();
        let thaw = Thaw { bundle: shim.bundle.clone(), armed: true };
        // The fake shim never responds.
        let _first = tokio::select! {
            _ = thaw.now() => panic!("the unpause finished without a response from the shim"),
            first = shim.accept() => first,
        };
        assert!(matches!(request(&mut shim.accept().await).await, Request::Resume));
    }

    #[tokio::test]
    async fn what_a_user_has_paused_stays_so() {
        let shim = shim();
        let refuses = async {
            let mut stream = shim.accept().await;
            assert!(matches!(request(&mut stream).await, Request::Pause));
            say(&mut stream, &Reply::Error(failure(ErrorClass::WrongState))).await;
        };
        let (thaw, ()) = tokio::join!(Thaw::freeze(shim.bundle.clone()), refuses);
        assert!(thaw.is_err());
        assert!(
            !shim.bundle.join(MARKER).exists(),
            "a leftover marker would make the next daemon unpause the container"
        );
    }
}
