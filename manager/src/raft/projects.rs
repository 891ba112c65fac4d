//! The files of the project manager, which keeps a node's Compose projects while the node is in a swarm.
//!
//! The node's membership file is the commit point: [`copy`] comes before it is written, and [`make_primary`] after it
//! is deleted.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use model::ClusterId;

use super::store::files::{remove_raft_dir, rename};
use super::store::{RAFT_DIR, Store, id_source};
use crate::error::Error;
use crate::raft::force_new_cluster::create_from_state;
use crate::state::codec;

/// The project manager's data directory, within that of the node.
pub const DIR: &str = "projects";

/// Returns the project manager's data directory, which is created if it is missing.
///
/// # Errors
/// Fails if the directory cannot be created.
pub fn create_dir(data_dir: &Path) -> Result<PathBuf, Error> {
    let dir = data_dir.join(DIR);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.and_then(|()| File::open(data_dir)?.sync_all()).map_err(|error| Error::file("create", &dir, error))?;
    Ok(dir)
}

/// Replaces the project manager's state with the projects of the `standalone` store.
///
/// # Errors
/// Fails if a file cannot be written.
pub async fn copy(data_dir: &Path, standalone: &Store) -> Result<(), Error> {
    discard(data_dir)?;
    let dir = create_dir(data_dir)?;
    let staged = dir.join("staged");

    // The standalone store's ID may become that of the swarm.
    let id = ClusterId::from_random(id_source()?.next_id());
    let state = |_| Ok(codec::encode_state(&standalone.snapshot().projects(id)));
    create_from_state(&staged, id, standalone.node(), state).await?;

    rename(&staged, &dir.join(RAFT_DIR))
}

/// Makes the project manager's state that of the standalone node, unless the node has one. No manager may be running.
///
/// # Errors
/// Fails if the directory cannot be renamed.
pub fn make_primary(data_dir: &Path) -> Result<(), Error> {
    let projects = data_dir.join(DIR).join(RAFT_DIR);
    let primary = data_dir.join(RAFT_DIR);
    if projects.exists() && !primary.exists() { rename(&projects, &primary) } else { Ok(()) }
}

/// Deletes the project manager's files. It must not be running.
///
/// # Errors
/// Fails if a file cannot be removed.
pub fn discard(data_dir: &Path) -> Result<(), Error> {
    let dir = data_dir.join(DIR);
    remove_raft_dir(&dir)?;
    super::store::files::remove(&dir)
}
