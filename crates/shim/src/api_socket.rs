//! The container's API socket. The shim only keeps it open, and each daemon accepts the connections.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::os::unix::net::UnixListener;

use model::shim::{API_SOCKET_FILE, ApiSocket};

use crate::bundle::Bundle;
use crate::error::{Result, ShimError};

/// Creates the socket in the bundle, replacing that of an earlier run.
pub fn listen(bundle: &Bundle, config: ApiSocket) -> Result<UnixListener> {
    let path = bundle.path().join(API_SOCKET_FILE);
    if let Some(dir) = path.parent() {
        // Log collectors in group 0 may traverse the bundle, and must not reach the socket.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(ShimError::io("create", dir))?;
    }
    let listener = bundle.listen(API_SOCKET_FILE)?;
    chown(&path, None, Some(config.gid)).map_err(ShimError::io("set the group of", &path))?;
    let mode = fs::Permissions::from_mode(config.mode);
    fs::set_permissions(&path, mode).map_err(ShimError::io("set the mode of", &path))?;
    Ok(listener)
}
