//! Reads and writes the files in which the CLI keeps a user's state, such as contexts and manifest lists.

use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use sys::fs::{AtomicFile, Durability};

use crate::error::{Error, Result};

/// Reads a file of at most `limit` bytes. Returns `None` if it does not exist.
pub fn read(path: &Path, limit: u64) -> Result<Option<Vec<u8>>> {
    let failed = |source| Error::File { action: "read", path: path.into(), source };
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed)?,
    };

    model::input::read(file, limit).map(Some).map_err(failed)
}

/// Replaces a file atomically, and creates its missing directories. Only the user has access to them.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let failed = |source| Error::File { action: "write", path: path.into(), source };
    if let Some(directory) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
    }

    let file = AtomicFile::create_concurrent(path, 0o600, Durability::Synced).map_err(failed)?;
    file.commit_with(bytes).map_err(failed)
}
