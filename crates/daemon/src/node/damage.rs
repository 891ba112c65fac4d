//! Detects damaged state files at startup, and says how to recover. An intact file of another release is not damaged,
//! and moving it away would lose its data.
//!
//! Each component creates its files if they are missing, and then discards the state that no longer matches. So the
//! daemon first checks that no file is missing whose existence another file proves.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use agent::paths::DATABASE;
use image::store::{CATALOG_FILE, CATALOG_MARKER, DIR as IMAGE_DIR};
use manager::raft::projects::DIR as PROJECTS_DIR;
use manager::raft::store::RAFT_DIR;
use manager::raft::{KEY_FILE, LOG_FILE, LOG_MARKER, SNAPSHOT_FILE};
use serde::Deserialize;
use tonic::Status;

use super::formats;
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
/// Returns [`Error::Unreadable`] for the data of a later release. Returns [`Error::Damaged`] for the first file that is
/// missing or empty, and for an invalid membership file.
pub fn check(data_dir: &Path) -> Result<()> {
    // A later release may have other files.
    check_versions(data_dir).map_err(|error| explain(data_dir, error))?;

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

fn check_versions(data_dir: &Path) -> Result<()> {
    formats::check(data_dir)?;

    let documents = [
        (data_dir.join(agent::identity::FILE), agent::identity::FORMAT_NAME),
        (data_dir.join(SWARM_DIR).join(MEMBERSHIP), "cluster-membership"),
        (data_dir.join(IMAGE_DIR).join(CATALOG_FILE), "image-catalog"),
    ];
    for (path, format) in documents {
        let known = formats::version_of(format);
        if let Some(found) = json_version(&path).filter(|found| *found > known) {
            return Err(later_format(path, found, known));
        }
    }
    Ok(())
}

/// Returns the format version of a file, if it is a complete JSON document that has one.
fn json_version(path: &Path) -> Option<u32> {
    #[derive(Deserialize)]
    struct Versioned {
        #[serde(alias = "version")]
        format: u32,
    }

    serde_json::from_slice(&fs::read(path).ok()?).ok().map(|Versioned { format }| format)
}

fn later_format(path: PathBuf, found: u32, known: u32) -> Error {
    Error::Unreadable { path, reason: format!("it has format {found}, and this release reads formats up to {known}") }
}

/// Adds instructions to a startup error that a state file has caused.
pub fn explain(data_dir: &Path, error: Error) -> Error {
    if let Some(unreadable) = of_another_release(data_dir, &error) {
        return unreadable;
    }

    match faulty_file(data_dir, &error) {
        Some(path) if json_version(&path).is_some() => {
            let cause = std::error::Error::source(&error).filter(|cause| cause.is::<serde_json::Error>());
            let detail = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
            Error::Unreadable { path, reason: format!("it has content that this release does not know{detail}") }
        }
        Some(path) => with_recovery(data_dir, &path, error.to_string(), is_full_disk(&error)),
        None => error,
    }
}

/// Converts an error of `swarm unlock`, which is the first to read the encrypted files of a locked manager.
pub(super) fn unlock_status(data_dir: &Path, error: &manager::Error) -> Status {
    let damaged = |path: PathBuf| with_recovery(data_dir, &path, error.to_string(), error.is_full_disk());
    match of_another_manager(data_dir, error).or_else(|| faulty_manager_file(data_dir, error).map(damaged)) {
        Some(explained) => Status::failed_precondition(explained.to_string()),
        None => manager::server::control::to_status(error),
    }
}

/// Returns an [`Error::Unreadable`] if a component has found that another release wrote its file.
fn of_another_release(data_dir: &Path, error: &Error) -> Option<Error> {
    let Error::Failed { source, .. } = error else { return None };
    match source.downcast_ref() {
        Some(agent::Error::Format { path, found, known }) => Some(later_format(path.clone(), *found, *known)),
        Some(agent::Error::Unreadable { path, reason }) => {
            Some(Error::Unreadable { path: path.clone(), reason: reason.clone() })
        }
        _ => of_another_manager(data_dir, source.downcast_ref()?),
    }
}

fn of_another_manager(data_dir: &Path, error: &manager::Error) -> Option<Error> {
    use manager::Error::{NodeKey, Record, Snapshot};
    let (Record { flaw, .. } | Snapshot { flaw, .. } | NodeKey(flaw)) = error else { return None };

    let path = faulty_manager_file(data_dir, error)?;
    flaw.is_unreadable().then(|| Error::Unreadable { path, reason: flaw.to_string() })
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

fn faulty_file(data_dir: &Path, error: &Error) -> Option<PathBuf> {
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
        _ => faulty_manager_file(data_dir, source.downcast_ref()?),
    }
}

fn faulty_manager_file(data_dir: &Path, error: &manager::Error) -> Option<PathBuf> {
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
        formats::FILE => format!("run {}, and start the release that ran last", aside(formats::FILE)),
        agent::db::KEY_FILE => format!("run {}, and the managers send the secrets again", aside(agent::db::KEY_FILE)),
        agent::db::VOLUME_KEY_FILE => {
            format!("run {}, and repeat `volume create` for each plugin volume", aside(agent::db::VOLUME_KEY_FILE))
        }
        RAFT_DIR if !data_dir.join(SWARM_DIR).join(MEMBERSHIP).exists() => {
            format!(
                "run {} to remove this node's services and secrets, and then `orca up` for each project",
                aside(RAFT_DIR)
            )
        }
        // With autolock, the node key is encrypted with the Raft key, so the node needs a new identity.
        RAFT_DIR if !data_dir.join(SWARM_DIR).join(ENCRYPTED_KEY).exists() => format!(
            "run {} to copy the state from the other managers. On the only manager, also run {}, and then \
             `orca swarm restore FILE`",
            aside(RAFT_DIR),
            aside(SWARM_DIR)
        ),
        PROJECTS_DIR => format!("run {}, and then `orca up` for each project", aside(PROJECTS_DIR)),
        IMAGE_DIR => format!("run {}, and then pull, load or build the images again", aside(IMAGE_DIR)),
        RAFT_DIR | SWARM_DIR => format!(
            "run {} (on a manager, also {}), and then `orca swarm join --token TOKEN HOST` or \
             `orca swarm restore FILE`",
            aside(SWARM_DIR),
            aside(RAFT_DIR)
        ),
        _ => format!("run `mv {0} {0}.damaged`, and copy its volumes directory into a new one", data_dir.display()),
    }
}

#[cfg(test)]
mod tests {
    use manager::DecryptError;

    use super::*;
    use crate::error::failed;

    #[track_caller]
    fn assert_unreadable(error: &Error) {
        let message = error.to_string();
        for advice in ["start the release that wrote it", "`orca swarm backup FILE`", "`orca swarm restore FILE`"] {
            assert!(message.contains(advice), "{message}");
        }
        for word in ["damaged", "corrupt", "mv "] {
            assert!(!message.contains(word), "{message}");
        }
    }

    fn check_with(file: &str, content: &str) -> Error {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(agent::identity::FILE), r#"{"format":1}"#).unwrap();
        for subdirectory in [SWARM_DIR, IMAGE_DIR] {
            fs::create_dir(dir.path().join(subdirectory)).unwrap();
        }

        fs::write(dir.path().join(SWARM_DIR).join(KEY), "key").unwrap();
        fs::write(dir.path().join(file), content).unwrap();
        check(dir.path()).unwrap_err()
    }

    #[test]
    fn files_of_another_release_are_not_called_damaged() {
        assert_unreadable(&check_with("formats", "1 metrics\n2 standby-state\n"));
        assert_unreadable(&check_with("node.json", r#"{"format":3}"#));
        assert_unreadable(&check_with("image/index.json", r#"{"version":2}"#));
        assert_unreadable(&check_with("swarm/node.json", r#"{"format":2}"#));
        assert_unreadable(&check_with("swarm/node.json", r#"{"format":1,"role":"witness"}"#));
    }

    #[test]
    fn truncated_files_are_damaged() {
        assert!(matches!(check_with("swarm/node.json", r#"{"format":1,"ro"#), Error::Damaged { .. }));
        assert!(matches!(check_with("formats", "1 metrics\n1"), Error::Damaged { .. }));
    }

    #[test]
    fn records_of_another_release_are_not_called_damaged() {
        let dir = Path::new("/data");
        let of_agent = |error: agent::Error| explain(dir, failed("start")(error));
        assert_unreadable(&of_agent(agent::Error::Format { path: dir.join(DATABASE), found: 2, known: 1 }));
        assert_unreadable(&of_agent(agent::Error::Unreadable { path: dir.join(DATABASE), reason: "record x".into() }));

        let of_snapshot = |flaw| {
            let path = dir.join(RAFT_DIR).join(SNAPSHOT_FILE);
            explain(dir, failed("start")(manager::Error::Snapshot { path, flaw }))
        };
        assert_unreadable(&of_snapshot(DecryptError::Version(2)));
        assert_unreadable(&of_snapshot(DecryptError::Decode("unknown type".into())));
        for flaw in [DecryptError::Version(0), DecryptError::Version(0xff), DecryptError::Authentication] {
            assert!(matches!(of_snapshot(flaw), Error::Damaged { .. }));
        }
    }
}
