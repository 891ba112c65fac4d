//! The daemon's Unix sockets. Each is created under a temporary name and renamed into place. Clients therefore never
//! see a socket that is not ready, and a stale socket from a killed daemon is replaced.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use model::api_socket::GROUP;
use tokio::net::UnixListener;

use crate::error::{Error, Result};

/// The users that are allowed to connect to a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Only root, and the user of a rootless daemon.
    Root,
    /// Root and members of the `orca` group.
    Group,
}

/// Creates a listening socket at `path` with the given access permissions.
pub fn listen(path: &Path, access: Access) -> Result<UnixListener> {
    let error = |source| Error::File { action: "listen on", path: path.into(), source };
    let temp_path = path.with_extension("new");
    let _ = std::fs::remove_file(&temp_path);
    let listener = UnixListener::bind(&temp_path).map_err(error)?;
    let mode = if access == Access::Group { 0o660 } else { 0o600 };
    std::fs::set_permissions(&temp_path, std::fs::Permissions::from_mode(mode)).map_err(error)?;

    if access == Access::Group
        && let Some(gid) = std::fs::read_to_string("/etc/group").ok().and_then(|text| group_id(&text))
    {
        std::os::unix::fs::chown(&temp_path, None, Some(gid)).map_err(error)?;
    }

    sys::fs::rename(&temp_path, path).map_err(error)?;
    Ok(listener)
}

/// Returns the GID of the `orca` group from the contents of `/etc/group` (group(5)).
fn group_id(text: &str) -> Option<u32> {
    text.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(GROUP)).then(|| fields.nth(1)?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_gid_of_orca_group() {
        assert_eq!(group_id("root:x:0:\norca:x:998:ann,bob\n"), Some(998));
        assert_eq!(group_id("root:x:0:\norcas:x:1:\n"), None);
    }

    #[tokio::test]
    async fn stale_socket_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        drop(listen(&path, Access::Root).unwrap());
        let _listener = listen(&path, Access::Root).unwrap();
        assert!(tokio::net::UnixStream::connect(&path).await.is_ok());
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
