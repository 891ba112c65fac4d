//! Mesh state that survives a netd restart but not a reboot: the WireGuard private key and the observed endpoints of
//! peers behind NAT. It is stored with the container secrets, on a tmpfs and never on disk.

use std::fs;
use std::path::{Path, PathBuf};

use model::NodeId;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use super::protocol::Secret;
use crate::Error;
use crate::mesh::{RoamedEndpoints, generate_key};

/// Path of the state file, relative to the run directory.
const FILE: &str = "secrets/mesh";
/// Version of the file format.
const VERSION: u32 = 1;
/// How many seconds the wall clock may move backwards before a new WireGuard key is needed. Allows for rounding and a
/// leap second.
const CLOCK_TOLERANCE: i64 = 2;
/// Like [`CLOCK_TOLERANCE`], but applies while the mesh is running. It is larger because a running mesh does not start
/// its next handshake until two minutes after the last one.
const CLOCK_TOLERANCE_RUNNING: i64 = 60;

/// The contents of the state file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct MeshRecord {
    version: u32,
    /// The node that the key belongs to.
    node: Option<NodeId>,
    secret: Secret,
    /// The largest observed offset of the wall clock from the uptime, in seconds.
    clock: i64,
    roamed_endpoints: RoamedEndpoints,
}

/// The latest mesh state, and the file in which it is persisted.
#[derive(Debug, Default)]
pub(super) struct PersistedMesh {
    path: Option<PathBuf>,
    record: Option<MeshRecord>,
    /// The uptime in seconds at which netd first noticed that the wall clock had been set back.
    clock_regressed_at: Option<i64>,
}

/// Returns the number of seconds since boot.
fn uptime() -> i64 {
    clock_gettime(ClockId::Boottime).tv_sec
}

/// Returns the offset of the wall clock from the uptime, in seconds.
fn clock_offset() -> i64 {
    clock_gettime(ClockId::Realtime).tv_sec - uptime()
}

fn is_tmpfs(dir: &Path) -> bool {
    rustix::fs::statfs(dir).is_ok_and(|fs| i128::from(fs.f_type) == i128::from(libc::TMPFS_MAGIC))
}

fn read(path: &Path) -> Option<MeshRecord> {
    let record: MeshRecord = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    (record.version == VERSION).then_some(record)
}

fn write(path: &Path, record: &MeshRecord) -> std::io::Result<()> {
    write_atomic(path, &serde_json::to_vec(record)?, 0o600, Durability::Unsynced)
}

impl PersistedMesh {
    /// Loads the state that an earlier netd left in `run_dir`. If the file's directory is not on a tmpfs, the state is
    /// kept only in this process.
    pub(super) fn open(run_dir: &Path) -> Self {
        let path = run_dir.join(FILE);
        let path = path.parent().is_some_and(is_tmpfs).then_some(path);
        Self { record: path.as_deref().and_then(read), path, clock_regressed_at: None }
    }

    /// Returns the stored private key, if any, and the observed peer endpoints.
    ///
    /// Generates a new key if the node ID has changed or the clock was set back. Peers would reject handshakes with the
    /// old key whose timestamp is older than the previous one. If `is_running` is set, the clock may be set back
    /// further, because the next handshake is not immediate.
    pub(super) fn restore(
        &mut self,
        node: Option<NodeId>,
        is_running: bool,
    ) -> Result<(Option<[u8; 32]>, RoamedEndpoints), Error> {
        let Some(record) = &self.record else { return Ok(Default::default()) };
        let tolerance = if is_running { CLOCK_TOLERANCE_RUNNING } else { CLOCK_TOLERANCE };
        if record.node != node || clock_offset() + tolerance < record.clock {
            self.renew()?;
        }
        Ok((self.record.as_ref().map(|record| record.secret.0), self.roamed_endpoints()))
    }

    /// Returns the stored observed endpoints of peers behind NAT.
    pub(super) fn roamed_endpoints(&self) -> RoamedEndpoints {
        self.record.as_ref().map(|record| record.roamed_endpoints.clone()).unwrap_or_default()
    }

    /// Replaces the private key with a new one, if a key is stored.
    pub(super) fn renew(&mut self) -> Result<(), Error> {
        if let Some(record) = &mut self.record {
            (record.secret, record.clock) = (Secret(generate_key()?), clock_offset());
        }
        self.clock_regressed_at = None;
        Ok(())
    }

    /// Returns the clock offset to record, which is normally the largest one seen. After the clock was set back, the
    /// lower offset is accepted once the wall clock has passed its previous maximum.
    fn max_clock_offset(&mut self, clock: i64, uptime: i64) -> i64 {
        let record = self.record.as_ref().map_or(clock, |record| record.clock);
        let behind = record.saturating_sub(clock);
        if behind <= CLOCK_TOLERANCE {
            self.clock_regressed_at = None;
            return record.max(clock);
        }
        if uptime - *self.clock_regressed_at.get_or_insert(uptime) <= behind {
            return record;
        }
        self.clock_regressed_at = None;
        clock
    }

    /// Records the current state, and writes the file if the state has changed.
    pub(super) fn save(&mut self, node: Option<NodeId>, secret: [u8; 32], roamed: RoamedEndpoints) {
        let clock = self.max_clock_offset(clock_offset(), uptime());
        let now = MeshRecord { version: VERSION, node, secret: Secret(secret), clock, roamed_endpoints: roamed };
        if self.record.as_ref() == Some(&now) {
            return;
        }
        if let Some(Err(error)) = self.path.as_ref().map(|path| write(path, &now)) {
            tracing::warn!(%error, "failed to save the mesh state; the next netd will use a new WireGuard key");
        }
        self.record = Some(now);
    }

    /// Deletes the state and its file. Called when the node no longer has a mesh.
    pub(super) fn clear(&mut self) {
        if self.record.take().is_some() {
            self.path.iter().for_each(|path| drop(fs::remove_file(path)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("golden/kept-v1.json");

    #[test]
    fn key_is_reused_unless_node_changes_or_clock_goes_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mesh");
        let node = Some(NodeId::from_random(1));
        let reopen = || PersistedMesh { record: read(&path), path: Some(path.clone()), clock_regressed_at: None };
        let roamed = RoamedEndpoints::from([(model::MeshKey::new([7; 32]), "192.0.2.2:4000".parse().unwrap())]);
        reopen().save(node, [3; 32], roamed.clone());
        assert_eq!(fs::metadata(&path).map(|file| std::os::unix::fs::MetadataExt::mode(&file) & 0o777).unwrap(), 0o600);
        assert_eq!(reopen().restore(node, false).unwrap(), (Some([3; 32]), roamed));
        assert_ne!(reopen().restore(Some(NodeId::from_random(2)), true).unwrap().0, Some([3; 32]));

        let mut ahead = reopen();
        ahead.record.as_mut().unwrap().clock += 30;
        assert_eq!(
            ahead.restore(node, true).unwrap().0,
            Some([3; 32]),
            "a running mesh keeps its key when the clock is set back by 30 s"
        );
        assert_ne!(
            ahead.restore(node, false).unwrap().0,
            Some([3; 32]),
            "a stopped mesh gets a new key when the clock is set back by 30 s"
        );

        reopen().clear();
        assert_eq!(reopen().restore(node, false).unwrap().0, None);
    }

    #[test]
    fn clock_set_back_is_accepted_once_wall_time_passes_its_previous_maximum() {
        let mut persisted = PersistedMesh::default();
        assert_eq!(persisted.max_clock_offset(500, 10), 500);
        persisted.save(None, [3; 32], RoamedEndpoints::new());
        persisted.record.as_mut().unwrap().clock = 500;
        for (clock, uptime, expected) in
            [(470, 100, 500), (470, 130, 500), (470, 131, 470), (470, 132, 500), (499, 900, 500), (505, 901, 505)]
        {
            assert_eq!(persisted.max_clock_offset(clock, uptime), expected, "{clock} after {uptime} s");
        }
    }

    #[test]
    fn state_file_v1_round_trips() {
        let record: MeshRecord = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!((record.version, record.secret.0, record.roamed_endpoints.len()), (1, [3; 32], 1));
        assert_eq!(serde_json::to_string_pretty(&record).unwrap() + "\n", GOLDEN);
    }
}
