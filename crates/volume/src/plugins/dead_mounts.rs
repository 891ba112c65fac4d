//! Mounts whose FUSE server has exited. Any access to a mount may hang, so it needs a dedicated thread.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, ResolveFlags, StatFs};
use rustix::io::Errno;
use rustix::mount::UnmountFlags;

use crate::error::{Error, Result};
use crate::mounts::{mount_table, mount_table_path};
use crate::system::on_dedicated_thread;

/// How long to wait for a check. A dead mount fails immediately.
const CHECK_WAIT: Duration = Duration::from_secs(15);

/// Interprets the result of statfs(2), which the kernel never takes from a cache.
fn is_dead(result: rustix::io::Result<StatFs>) -> bool {
    matches!(result, Err(Errno::NOTCONN | Errno::CONNABORTED))
}

/// Returns whether the process `pid` has a dead mount at `target`. Blocks for as long as the mount hangs.
pub fn is_dead_in_container(pid: u32, target: &str) -> bool {
    let Ok(root) = File::open(format!("/proc/{pid}/root")) else { return false };
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let mount = rustix::fs::openat2(&root, target, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve);
    drop(root);

    is_dead(mount.and_then(rustix::fs::fstatfs))
}

/// Clears the host's mount points, because a restarted plugin cannot use one that still has a dead mount.
#[derive(Debug, Default)]
pub struct DeadMounts {
    /// The paths that a thread is checking.
    checking: Arc<Mutex<BTreeSet<String>>>,
    /// The paths that have been detached, and not mounted again.
    detached: Arc<Mutex<BTreeSet<String>>>,
}

impl DeadMounts {
    /// Detaches the mount at `path` if it is dead.
    pub async fn detach(&self, path: String) {
        let checking = self.checking.clone();
        let detached = self.detached.clone();
        let work = on_dedicated_thread("checking a mount", move || -> Result<()> {
            if !checking.lock().insert(path.clone()) {
                return Ok(());
            }
            let found = rustix::fs::statfs(path.as_str());
            checking.lock().remove(&path);

            if is_dead(found) {
                rustix::mount::unmount(path.as_str(), UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)
                    .map_err(Error::io("unmount", Path::new(&path)))?;
                detached.lock().insert(path);
            }
            Ok(())
        });

        if let Ok(Err(error)) = tokio::time::timeout(CHECK_WAIT, work).await.map(Result::flatten) {
            tracing::warn!(%error, "failed to detach the dead mount of a volume plugin");
        }
    }

    /// Fails if `path` was detached and has no new mount, so that no container writes to the directory below it. A
    /// plugin may mount again only after its last user has left. Blocks the thread.
    pub fn check_replaced(&self, name: &str, path: &Path) -> Result<()> {
        let key = path.display().to_string();
        if !self.detached.lock().contains(&key) {
            return Ok(());
        }

        let point = mount_table_path(path);
        if !mount_table()?.iter().any(|(it, _)| *it == point) {
            let reason = format!("its driver has not mounted {key} again; if this persists, restart the driver");
            return Err(Error::Volume { name: name.into(), reason });
        }

        self.detached.lock().remove(&key);
        Ok(())
    }
}
