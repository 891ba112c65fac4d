//! The stored records and states of sandboxes. All functions block.
//!
//! A record is synced before anything is created for its sandbox, and deleted last. The state is on the secrets tmpfs,
//! because it ends with a reboot, as the namespaces do.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use image::permissions::ensure_dir;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sys::fs::{Durability, write_atomic};

use super::cni::Network;
use super::spec::SandboxSpec;
use crate::paths::Paths;
use crate::record::SandboxId;
use crate::{Error, Result};

/// The format of the records that this release writes.
pub const FORMAT: u32 = 1;
const STATE_FILE: &str = "state.json";

/// What never changes about a sandbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxRecord {
    pub(super) format: u32,
    pub id: SandboxId,
    /// The time of creation in nanoseconds since the Unix epoch.
    pub created_at: i64,
    pub spec: SandboxSpec,
    /// The network that the sandbox is connected to, or `None` if it uses the host's.
    pub(super) network: Option<Network>,
}

impl SandboxRecord {
    pub(super) fn new(id: SandboxId, now: Timestamp, spec: SandboxSpec, network: Option<Network>) -> Self {
        Self { format: FORMAT, id, created_at: now.0, spec, network }
    }
}

/// How far a sandbox is in its life. `result` is what the CNI plugins returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(super) enum State {
    /// No client knows the sandbox yet.
    Creating,
    Ready {
        result: Option<Value>,
    },
    /// Any of its resources may still exist.
    Stopping {
        result: Option<Value>,
    },
    Stopped,
}

fn record_path(paths: &Paths, id: SandboxId) -> PathBuf {
    paths.pods().join(format!("{id}.json"))
}

pub(super) fn save_record(paths: &Paths, record: &SandboxRecord) -> Result<()> {
    write(&record_path(paths, record.id), record, Durability::Synced)
}

pub(super) fn save_state(paths: &Paths, id: SandboxId, state: &State) -> Result<()> {
    write(&paths.memory_files(id).join(STATE_FILE), state, Durability::Unsynced)
}

fn write(path: &Path, value: &impl Serialize, durability: Durability) -> Result<()> {
    let write = || -> io::Result<()> {
        path.parent().map_or(Ok(()), |dir| ensure_dir(dir, 0o700))?;
        write_atomic(path, &serde_json::to_vec(value)?, 0o600, durability)
    };
    write().map_err(Error::io("write", path))
}

/// Deletes the files of a stopped sandbox. If a power loss brings the record back, the sandbox is removed again.
pub(super) fn delete(paths: &Paths, id: SandboxId) -> Result<()> {
    for dir in [paths.pod_files(id), paths.memory_files(id)] {
        image_io::tree::remove::remove_directory(&dir)?;
    }

    let path = record_path(paths, id);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io("remove", &path)(error)),
        _ => Ok(()),
    }
}

/// Reads all sandboxes. One without a state was being created, or has lost its namespaces in a reboot.
pub(super) fn load(paths: &Paths) -> Result<Vec<(SandboxRecord, State)>> {
    let mut sandboxes = Vec::new();
    let entries = std::fs::read_dir(paths.pods()).into_iter().flatten().flatten();

    for path in entries.map(|entry| entry.path()).filter(|path| path.is_file()) {
        if path.extension().is_none_or(|extension| extension != "json") {
            // The write of this record was interrupted.
            let _ = std::fs::remove_file(&path);
            continue;
        }

        let record = read_record(&path)?;
        let state = std::fs::read(paths.memory_files(record.id).join(STATE_FILE)).ok();
        let state = state.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        sandboxes.push((record, state.unwrap_or(State::Stopping { result: None })));
    }
    Ok(sandboxes)
}

fn read_record(path: &Path) -> Result<SandboxRecord> {
    let damaged = |error: serde_json::Error| Error::Damaged { path: path.into(), reason: error.to_string() };
    let document: Value =
        serde_json::from_slice(&std::fs::read(path).map_err(Error::io("read", path))?).map_err(damaged)?;

    if let Some(found) = document["format"].as_u64().filter(|found| *found > FORMAT.into()) {
        return Err(Error::Format { path: path.into(), found: found.try_into().unwrap_or(u32::MAX), known: FORMAT });
    }
    serde_json::from_value(document).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_format_opens_and_a_later_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path(), dir.path());
        let id = SandboxId::from_random([1; 32]);
        let pod = r#"{"namespace":"shop","name":"web","uid":"u","attempt":2}"#;
        let network = r#"{"name":"pods","version":"1.0.0","plugins":[{"type":"bridge"}],"directories":["/opt"]}"#;
        let text = format!(r#"{{"format":1,"id":"{id}","created_at":5,"spec":{{"pod":{pod}}},"network":{network}}}"#);
        std::fs::create_dir(paths.pods()).unwrap();
        std::fs::write(record_path(&paths, id), &text).unwrap();
        std::fs::write(sys::fs::staging_path(&record_path(&paths, id)), "{").unwrap();

        let [(record, state)] = &load(&paths).unwrap()[..] else { panic!("expected one sandbox") };
        assert_eq!(record.spec.pod.attempt, 2);
        assert!(record.network.is_some());
        assert_eq!(*state, State::Stopping { result: None });
        assert_eq!(std::fs::read_dir(paths.pods()).unwrap().count(), 1);

        std::fs::write(record_path(&paths, id), r#"{"format":2}"#).unwrap();
        assert!(matches!(load(&paths), Err(Error::Format { found: 2, .. })));
    }
}
