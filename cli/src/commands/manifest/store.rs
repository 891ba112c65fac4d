//! Stores local manifest lists in the user's Docker configuration directory, one file per list.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use oci::{Digest, Reference};

use super::list::ManifestList;
use crate::error::{Error, Result};
use crate::{docker_config, private_file};

/// Maximum size of a manifest list file, in bytes.
const FILE_MAX: u64 = 4 << 20;

fn directory() -> Result<PathBuf> {
    let dir = docker_config::directory().map(|dir| dir.join("orca-manifests"));
    dir.ok_or_else(|| {
        Error::Registry("cannot locate the directory for manifest lists: set --config, DOCKER_CONFIG or HOME".into())
    })
}

/// Returns the path of a list's file. The file is named after the digest of the reference, because a reference can be
/// long and contain slashes.
fn path(name: &Reference) -> Result<PathBuf> {
    Ok(directory()?.join(format!("{}.json", Digest::sha256(name.to_string().as_bytes()).hex())))
}

/// Reads a local manifest list. Returns `None` if it does not exist.
pub fn read(name: &Reference) -> Result<Option<ManifestList>> {
    let path = path(name)?;
    let Some(bytes) = private_file::read(&path, FILE_MAX)? else { return Ok(None) };

    let failed = |source| Error::File { action: "read", path: path.clone(), source };
    let list = ManifestList::parse(&bytes).map_err(|reason| failed(std::io::Error::other(reason)))?;
    Ok(Some(list))
}

/// Saves a manifest list atomically.
pub fn write(name: &Reference, list: &ManifestList) -> Result<()> {
    let path = path(name)?;
    let failed = |source| Error::File { action: "write", path: path.clone(), source };
    let bytes = serde_json::to_vec(list).map_err(|error| failed(error.into()))?;
    private_file::write(&path, &bytes)
}

/// Deletes a local manifest list. Returns `false` if it did not exist.
pub fn remove(name: &Reference) -> Result<bool> {
    let path = path(name)?;
    match fs::remove_file(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(source) => Err(Error::File { action: "remove", path, source }),
    }
}
