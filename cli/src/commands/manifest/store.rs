//! Stores local manifest lists in the user's Docker configuration directory, one file per list.

use std::fs;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use oci::{Digest, Reference};
use sys::fs::{AtomicFile, Durability};

use super::list::ManifestList;
use crate::docker_config;
use crate::error::{Error, Result};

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
    let failed = |source| Error::File { action: "read", path: path.clone(), source };
    let mut bytes = Vec::new();
    match fs::File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes)).map_err(failed)?,
    };
    let list = ManifestList::parse(&bytes).map_err(|reason| failed(std::io::Error::other(reason)))?;
    Ok(Some(list))
}

/// Saves a manifest list atomically.
pub fn write(name: &Reference, list: &ManifestList) -> Result<()> {
    let dir = directory()?;
    let path = path(name)?;
    let failed = |source| Error::File { action: "write", path: path.clone(), source };
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(failed)?;
    let bytes = serde_json::to_vec(list).map_err(|error| failed(error.into()))?;

    let file = AtomicFile::create_concurrent(&path, 0o600, Durability::Synced).map_err(failed)?;
    file.commit_with(&bytes).map_err(failed)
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
