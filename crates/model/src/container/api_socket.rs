//! The bind mounts that give a container access to the API.
//!
//! The sources listed here are names rather than files. The agent replaces them with a socket of the container's own,
//! so they need not exist on the host.

use std::path::Path;

use crate::{Mount, MountSource, clean_container_path};

/// The path at which Docker's clients look for the daemon.
pub const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// The daemon's socket in the default run directory.
pub const ORCA_SOCKET: &str = "/run/orca/orca.sock";
/// The bind source that requests a socket with the viewer role.
pub const VIEWER_SOCKET: &str = "/run/orca/viewer.sock";
/// The group whose members may open a socket with full access.
pub const GROUP: &str = "orca";

/// What a container may do through its socket. Less access sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SocketAccess {
    /// Read state and logs.
    Viewer,
    /// Anything, as root on the host.
    Admin,
}

/// Returns whether the bind source `path` stands for the API socket on every node.
#[must_use]
pub fn is_source(path: &str) -> bool {
    let path = normalize(path);
    [DOCKER_SOCKET, ORCA_SOCKET, VIEWER_SOCKET].into_iter().any(|known| normalize(known) == path)
}

/// Returns whether the bind source `path` is a directory that contains [`ORCA_SOCKET`].
#[must_use]
pub fn contains_host_socket(path: &str) -> bool {
    Path::new(ORCA_SOCKET).parent().is_some_and(|run_dir| run_dir.starts_with(normalize(path)))
}

/// Returns the access that `mount` requests from the daemon at `host_socket`, or `None` for any other mount.
#[must_use]
pub fn requested_access(mount: &Mount, host_socket: &Path) -> Option<SocketAccess> {
    let MountSource::Bind { path, .. } = &mount.source else { return None };
    match normalize(path) {
        path if path == VIEWER_SOCKET => Some(SocketAccess::Viewer),
        path if is_source(&path) || path == normalize(&host_socket.to_string_lossy()) => Some(SocketAccess::Admin),
        _ => None,
    }
}

/// Returns the access of a container's socket, which is the least that any of its mounts requests.
#[must_use]
pub fn granted_access(mounts: &[Mount], host_socket: &Path) -> Option<SocketAccess> {
    mounts.iter().filter_map(|mount| requested_access(mount, host_socket)).min()
}

/// Cleans an absolute path and resolves `/var/run`, which is a symlink to `/run` (file-hierarchy(7)).
fn normalize(path: &str) -> String {
    if !path.starts_with('/') {
        return path.to_owned();
    }
    let path = clean_container_path(path);
    if Path::new(&path).starts_with("/var/run") { path.replacen("/var", "", 1) } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Propagation, Recursive};

    fn access(sources: &[&str]) -> Option<SocketAccess> {
        let bind = |path: &&str| {
            let path = (*path).to_owned();
            let propagation = Propagation::Rprivate;
            let recursive = Recursive::Enabled;
            let source = MountSource::Bind { path, create: false, propagation, recursive, relabel: None };
            Mount { target: "/socket".into(), read_only: true, source }
        };
        granted_access(&sources.iter().map(bind).collect::<Vec<_>>(), Path::new("/srv/run/orca.sock"))
    }

    #[test]
    fn recognizes_each_spelling_of_the_socket() {
        for path in ["//var/run/docker.sock", "/run/./docker.sock", "/var/run/orca/orca.sock", "/srv/run/orca.sock"] {
            assert_eq!(access(&[path]), Some(SocketAccess::Admin), "{path}");
        }
        assert_eq!(access(&["/var/run", "/srv/docker.sock", "run/docker.sock", "/var/runs/docker.sock"]), None);
    }

    #[test]
    fn viewer_mount_restricts_the_other_socket_mounts() {
        assert_eq!(access(&[DOCKER_SOCKET, VIEWER_SOCKET, "/srv/run/orca.sock"]), Some(SocketAccess::Viewer));
    }
}
