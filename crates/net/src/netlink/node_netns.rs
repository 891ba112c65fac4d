//! The network namespace that holds a node's bridges, routes and nftables rules.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sched::{CloneFlags, setns};

use super::{netns, uplink};
use crate::Error;

/// The namespace of a node's bridges: the host's, or a private one if the daemon may not change the host's.
#[derive(Debug, Clone, Default)]
pub struct NodeNetns {
    /// Where the private namespace is mounted.
    path: Option<PathBuf>,
}

impl NodeNetns {
    /// The caller's own namespace.
    pub const HOST: Self = Self { path: None };

    /// Returns the private namespace of the node with this run directory, and creates it if necessary.
    ///
    /// # Errors
    /// Fails if the namespace cannot be created or configured.
    pub fn private(run_dir: &Path) -> Result<Self, Error> {
        let path = mount_point(run_dir);
        if !Self::find(run_dir).is_private() {
            // The file outlives the mount namespace of an earlier daemon.
            netns::remove(&path)?;
            netns::create(&path)?;
        }

        netns::within(&path, uplink::route_replies_to_relay)?;
        Ok(Self { path: Some(path) })
    }

    /// Returns the namespace that the daemon with this run directory uses.
    pub fn find(run_dir: &Path) -> Self {
        let path = mount_point(run_dir);
        Self { path: netns::is_mount_point(&path).unwrap_or(false).then_some(path) }
    }

    /// Returns whether the host's kernel cannot route to containers, so that pasta and netd must carry the traffic.
    pub const fn is_private(&self) -> bool {
        self.path.is_some()
    }

    /// Returns where the private namespace is mounted.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Runs `work` in the namespace. A private namespace takes a new thread, because no thread can return from it.
    ///
    /// # Errors
    /// Fails if the namespace cannot be entered, or if `work` fails.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
        match &self.path {
            Some(path) => netns::within(path, work),
            None => work(),
        }
    }

    /// Makes `command` start in the namespace.
    ///
    /// # Errors
    /// Fails if the namespace cannot be opened.
    pub fn enter_on_exec(&self, command: &mut Command) -> Result<(), Error> {
        let Some(path) = &self.path else { return Ok(()) };
        let namespace = netns::open(path)?;
        let enter = move || setns(&namespace, CloneFlags::CLONE_NEWNET).map_err(std::io::Error::from);
        // SAFETY: the closure makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(enter) };
        Ok(())
    }

    /// Removes a private namespace.
    ///
    /// # Errors
    /// Fails if its file cannot be unmounted or removed.
    pub fn remove(&self) -> Result<(), Error> {
        self.path().map_or(Ok(()), netns::remove)
    }
}

fn mount_point(run_dir: &Path) -> PathBuf {
    run_dir.join("node-netns")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_namespace_replaces_a_stale_file_and_is_then_reused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(mount_point(dir.path()), "").unwrap();
        assert!(!NodeNetns::find(dir.path()).is_private());

        let id = |netns: &NodeNetns| netns.run(|| Ok(std::fs::read_link("/proc/thread-self/ns/net").unwrap())).unwrap();
        let first = id(&NodeNetns::private(dir.path()).unwrap());
        assert_ne!(first, id(&NodeNetns::HOST));
        assert_eq!(first, id(&NodeNetns::private(dir.path()).unwrap()));
        NodeNetns::find(dir.path()).remove().unwrap();
    }
}
