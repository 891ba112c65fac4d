//! Detects damaged state files at startup, and says how to recover.
//!
//! Each component creates its files if they are missing, and then discards the state that no longer matches. So the
//! daemon first checks that no file is missing whose existence another file proves.

use std::fs;
use std::path::Path;

use crate::error::{Error, Result};

/// Each file in the data directory that must not be missing or empty, with files that are only written after it.
const REQUIRED: &[(&str, &[&str])] = &[
    ("node.json", &["agent.db", "raft/key", "swarm/node.json"]),
    ("raft/key", &["raft/log.redb", "raft/snapshot"]),
    ("raft/log.redb", &["raft/log.created", "raft/snapshot"]),
    ("swarm/node.json", &["swarm/member"]),
    ("swarm/key.pem", &["swarm/node.json"]),
];

/// Checks that the state files in `data_dir` are complete. Changes nothing.
///
/// # Errors
/// Returns [`Error::Damaged`] for the first file that is missing or empty.
pub fn check(data_dir: &Path) -> Result<()> {
    let size = |file: &str| fs::metadata(data_dir.join(file)).ok().map(|metadata| metadata.len());
    let damaged = |file: &str| {
        let (path, state) = (data_dir.join(file), if size(file).is_some() { "empty" } else { "missing" });
        Error::Damaged { problem: format!("{} is {state}", path.display()), recovery: recovery(data_dir, &path) }
    };
    for (file, later) in REQUIRED {
        let is_encrypted = *file == "swarm/key.pem" && size("swarm/key.sealed").is_some();
        if size(file).unwrap_or(0) == 0 && !is_encrypted && later.iter().any(|later| size(later).is_some()) {
            return Err(damaged(file));
        }
    }
    // Moving the agent's database away is how an operator resets it.
    let has_run_before = size("raft/key").or(size("swarm/node.json")).is_some();
    if size("agent.db") == Some(0) && has_run_before { Err(damaged("agent.db")) } else { Ok(()) }
}

/// Adds recovery instructions to a startup error that an unreadable state file has caused.
pub fn explain(data_dir: &Path, error: Error) -> Error {
    match unreadable_file(&error) {
        Some(path) => Error::Damaged { recovery: recovery(data_dir, path), problem: error.to_string() },
        None => error,
    }
}

fn unreadable_file(error: &Error) -> Option<&Path> {
    use manager::Error::{Database, Key, Record, Snapshot};
    let source = match error {
        Error::MembershipDamaged { path, .. } | Error::KeyDamaged { path, .. } => return Some(path),
        Error::Failed { source, .. } => source,
        _ => return None,
    };
    match (source.downcast_ref::<agent::Error>(), source.downcast_ref::<manager::Error>()) {
        (Some(agent::Error::Damaged { path, .. } | agent::Error::Database { path, .. }), _)
        | (_, Some(Key { path, .. } | Database { path, .. } | Record { path, .. } | Snapshot { path, .. })) => {
            Some(path)
        }
        _ => None,
    }
}

/// Summarizes the procedure of `docs/runbooks/damaged-file.md` for the file at `path`.
fn recovery(data_dir: &Path, path: &Path) -> String {
    let aside = |name: &str| format!("`mv {0} {0}.damaged`", data_dir.join(name).display());
    let top = path.strip_prefix(data_dir).ok().and_then(|path| path.iter().next()?.to_str());
    match top.unwrap_or_default() {
        "agent.db" => format!("run {} to remove this node's containers and keep its volumes", aside("agent.db")),
        "contents.key" => format!("run {}, and the managers send the secrets again", aside("contents.key")),
        "raft" if !data_dir.join("swarm/node.json").exists() => {
            format!("run {} to remove this node's projects and secrets and keep its volumes", aside("raft"))
        }
        "raft" => format!(
            "run {} to copy the state from the other managers. On the only manager, also run {}, and then `orca swarm restore`",
            aside("raft"),
            aside("swarm")
        ),
        "swarm" => format!(
            "run {} (on a manager, also {}), and then `orca swarm join` or `orca swarm restore`",
            aside("swarm"),
            aside("raft")
        ),
        _ => format!("run `mv {0} {0}.damaged`, and copy its volumes directory into a new one", data_dir.display()),
    }
}
