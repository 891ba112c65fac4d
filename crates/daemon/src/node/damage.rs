//! Detects damaged state files at startup, and says how to recover.
//!
//! Each component creates its files if they are missing, and then discards the state that no longer matches. So the
//! daemon first checks that no file is missing whose existence another file proves.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use agent::paths::DATABASE;
use image::store::{CATALOG_FILE, CATALOG_MARKER, DIR as IMAGE_DIR};
use manager::projects::DIR as PROJECTS_DIR;
use manager::raft::{KEY_FILE, LOG_FILE, LOG_MARKER, SNAPSHOT_FILE};
use manager::store::RAFT_DIR;
use tonic::Status;

use super::state_file::{AGENT_KEY, DIR as SWARM_DIR, ENCRYPTED_KEY, FILE as MEMBERSHIP, KEY, MARKER, StateFiles};
use crate::error::{Error, Result};

/// Returns each file that must not be missing or empty, with the files that are only written after it.
fn required_files(data_dir: &Path) -> Vec<(PathBuf, Vec<PathBuf>)> {
    let [raft, swarm, image] =
        [RAFT_DIR, SWARM_DIR, IMAGE_DIR].map(|dir| move |name: &str| data_dir.join(dir).join(name));
    let projects = |name: &str| data_dir.join(PROJECTS_DIR).join(RAFT_DIR).join(name);
    let is_encrypted = swarm(ENCRYPTED_KEY).exists() || swarm(AGENT_KEY).exists() && !swarm(KEY).exists();
    let database = data_dir.join(DATABASE);
    let mut files = vec![
        (data_dir.join(agent::identity::FILE), vec![database.clone(), raft(KEY_FILE), swarm(MEMBERSHIP)]),
        (raft(KEY_FILE), vec![raft(LOG_FILE), raft(SNAPSHOT_FILE)]),
        (raft(LOG_FILE), vec![raft(LOG_MARKER), raft(SNAPSHOT_FILE)]),
        (projects(KEY_FILE), vec![projects(LOG_FILE), projects(SNAPSHOT_FILE)]),
        (projects(LOG_FILE), vec![projects(LOG_MARKER), projects(SNAPSHOT_FILE)]),
        (swarm(MEMBERSHIP), vec![swarm(MARKER)]),
        (swarm(if is_encrypted { ENCRYPTED_KEY } else { KEY }), vec![swarm(MEMBERSHIP)]),
        (swarm(AGENT_KEY), vec![swarm(ENCRYPTED_KEY)]),
        (image(CATALOG_FILE), vec![image(CATALOG_MARKER)]),
    ];

    // Moving the agent's database away is how an operator resets it.
    if database.exists() {
        files.push((database, vec![raft(KEY_FILE), swarm(MEMBERSHIP)]));
    }
    files
}

/// Checks that the state files in `data_dir` are complete. Changes nothing.
///
/// # Errors
/// Returns [`Error::Damaged`] for the first file that is missing or empty, and for an invalid membership file.
pub fn check(data_dir: &Path) -> Result<()> {
    let damaged = |path: &Path, state: &str| Error::Damaged {
        problem: format!("{} is {state}", path.display()),
        recovery: recovery(data_dir, path),
    };
    for (file, later) in required_files(data_dir) {
        let size = fs::metadata(&file).ok().map(|metadata| metadata.len());
        if size.unwrap_or(0) == 0 && later.iter().any(|later| later.exists()) {
            return Err(damaged(&file, if size.is_some() { "empty" } else { "missing" }));
        }
    }

    // With a wrong cluster ID, the node would delete its Raft log as that of a previous cluster.
    let Some(membership) = StateFiles::new(data_dir).load().map_err(|error| explain(data_dir, error))? else {
        return Ok(());
    };
    let certified = api::identity::certificate(&membership.certificate).ok().and_then(|it| api::identity::peer(&it));

    if certified.is_none_or(|peer| peer.cluster != membership.cluster) {
        return Err(damaged(
            &data_dir.join(SWARM_DIR).join(MEMBERSHIP),
            "damaged: its certificate does not match its cluster ID",
        ));
    }
    Ok(())
}

/// Adds recovery instructions to a startup error that an unreadable state file has caused.
pub fn explain(data_dir: &Path, error: Error) -> Error {
    match unreadable_file(data_dir, &error) {
        Some(path) => with_recovery(data_dir, &path, error.to_string(), is_full_disk(&error)),
        None => error,
    }
}

/// Converts an error of `swarm unlock`, which is the first to read the encrypted files of a locked manager.
pub(super) fn unlock_status(data_dir: &Path, error: &manager::Error) -> Status {
    match unreadable_manager_file(data_dir, error) {
        Some(path) => {
            let explained = with_recovery(data_dir, &path, error.to_string(), error.is_full_disk());
            Status::failed_precondition(explained.to_string())
        }
        None => manager::control::to_status(error),
    }
}

fn is_full_disk(error: &Error) -> bool {
    let Error::Failed { source, .. } = error else { return false };
    source.downcast_ref().is_some_and(agent::Error::is_database_full)
        || source.downcast_ref().is_some_and(manager::Error::is_full_disk)
}

fn with_recovery(data_dir: &Path, path: &Path, problem: String, is_disk_full: bool) -> Error {
    if is_disk_full {
        return Error::DiskFull { problem };
    }

    let name = path.display().to_string();
    let problem = if problem.contains(&name) { problem } else { format!("{name}: {problem}") };
    Error::Damaged { problem, recovery: recovery(data_dir, path) }
}

fn unreadable_file(data_dir: &Path, error: &Error) -> Option<PathBuf> {
    let source = match error {
        Error::MembershipDamaged { path, .. } | Error::KeyDamaged { path, .. } => return Some(path.clone()),
        // A text file is not valid UTF-8.
        Error::File { path, source, .. } if source.kind() == ErrorKind::InvalidData => return Some(path.clone()),
        Error::Failed { source, .. } => source,
        _ => return None,
    };

    match source.downcast_ref::<agent::Error>() {
        Some(agent::Error::Damaged { path, .. } | agent::Error::Database { path, .. }) => Some(path.clone()),
        Some(agent::Error::Io { path, source, .. }) if source.kind() == ErrorKind::InvalidData => Some(path.clone()),
        // The catalog is the only document that the image store reads at startup.
        Some(agent::Error::Image(image::Error::Oci(oci::Error::InvalidDocument { .. }))) => {
            Some(data_dir.join(IMAGE_DIR).join(CATALOG_FILE))
        }
        _ => unreadable_manager_file(data_dir, source.downcast_ref()?),
    }
}

fn unreadable_manager_file(data_dir: &Path, error: &manager::Error) -> Option<PathBuf> {
    use manager::Error::{Database, File, Key, NodeKey, Record, Snapshot};
    match error {
        Key { path, .. } | Database { path, .. } | Record { path, .. } | Snapshot { path, .. } => Some(path.clone()),
        File { path, source, .. } if source.kind() == ErrorKind::InvalidData => Some(path.clone()),
        NodeKey(_) => Some(data_dir.join(SWARM_DIR).join(ENCRYPTED_KEY)),
        _ => None,
    }
}

/// Summarizes the procedure of `docs/runbooks/damaged-file.md` for the file at `path`.
fn recovery(data_dir: &Path, path: &Path) -> String {
    let aside = |name: &str| format!("`mv {0} {0}.damaged`", data_dir.join(name).display());
    let top = path.strip_prefix(data_dir).ok().and_then(|path| path.iter().next()?.to_str());
    match top.unwrap_or_default() {
        DATABASE => format!("run {} to remove this node's containers and keep its volumes", aside(DATABASE)),
        agent::db::KEY_FILE => format!("run {}, and the managers send the secrets again", aside(agent::db::KEY_FILE)),
        agent::db::VOLUME_KEY_FILE => {
            format!("run {}, and repeat `orca volume create` for each plugin volume", aside(agent::db::VOLUME_KEY_FILE))
        }
        RAFT_DIR if !data_dir.join(SWARM_DIR).join(MEMBERSHIP).exists() => {
            format!("run {} to remove this node's projects and secrets and keep its volumes", aside(RAFT_DIR))
        }
        // With autolock, the node key is encrypted with the Raft key, so the node needs a new identity.
        RAFT_DIR if !data_dir.join(SWARM_DIR).join(ENCRYPTED_KEY).exists() => format!(
            "run {} to copy the state from the other managers. On the only manager, also run {}, and then `orca swarm restore`",
            aside(RAFT_DIR),
            aside(SWARM_DIR)
        ),
        PROJECTS_DIR => format!("run {} to remove this node's projects and keep their volumes", aside(PROJECTS_DIR)),
        IMAGE_DIR => format!("run {}, and then pull, load or build the images again", aside(IMAGE_DIR)),
        RAFT_DIR | SWARM_DIR => format!(
            "run {} (on a manager, also {}), and then `orca swarm join` or `orca swarm restore`",
            aside(SWARM_DIR),
            aside(RAFT_DIR)
        ),
        _ => format!("run `mv {0} {0}.damaged`, and copy its volumes directory into a new one", data_dir.display()),
    }
}
