//! Mesh state that survives a netd restart but not a reboot: the WireGuard private key and the observed endpoints of
//! peers behind NAT. It is stored with the container secrets, on a tmpfs and never on disk.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use model::NodeId;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::protocol::Secret;
use crate::Error;
use crate::mesh::{Elsewhere, draw};

/// Path of the state file, relative to the run directory.
const FILE: &str = "secrets/mesh";
/// Version of the file format.
const VERSION: u32 = 1;
/// Backward clock movement in seconds that is tolerated, to allow for rounding and a leap second.
const SLACK: i64 = 2;
/// Backward clock movement in seconds that is tolerated while the mesh is running. A running mesh starts its next
/// handshake two minutes after the last one.
const SLACK_RUNNING: i64 = 60;

/// The contents of the state file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Known {
    version: u32,
    /// The node that the key belongs to.
    node: Option<NodeId>,
    secret: Secret,
    /// The largest observed offset of the wall clock from the uptime, in seconds.
    clock: i64,
    elsewhere: Elsewhere,
}

/// The latest mesh state, and the file in which it is persisted.
#[derive(Debug, Default)]
pub(super) struct Kept {
    path: Option<PathBuf>,
    known: Option<Known>,
    /// The uptime in seconds at which the clock offset was first found to be below the recorded one.
    behind_since: Option<i64>,
}

/// Returns the number of seconds since boot.
fn uptime() -> i64 {
    clock_gettime(ClockId::Boottime).tv_sec
}

/// Returns the offset of the wall clock from the uptime, in seconds.
fn clock() -> i64 {
    clock_gettime(ClockId::Realtime).tv_sec - uptime()
}

fn is_in_memory(dir: &Path) -> bool {
    rustix::fs::statfs(dir).is_ok_and(|fs| i128::from(fs.f_type) == i128::from(libc::TMPFS_MAGIC))
}

fn read(path: &Path) -> Option<Known> {
    let known: Known = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    (known.version == VERSION).then_some(known)
}

fn write(path: &Path, known: &Known) -> std::io::Result<()> {
    let staged = path.with_extension("new");
    let _ = fs::remove_file(&staged);
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&staged)?;
    file.write_all(&serde_json::to_vec(known)?)?;
    fs::rename(&staged, path)
}

impl Kept {
    /// Loads the state that an earlier netd left in `run_dir`. If the file's directory is not on a tmpfs, the state is
    /// kept only in this process.
    pub(super) fn open(run_dir: &Path) -> Self {
        let path = run_dir.join(FILE);
        let path = path.parent().is_some_and(is_in_memory).then_some(path);
        Self { known: path.as_deref().and_then(read), path, behind_since: None }
    }

    /// Returns the stored private key, if any, and the observed peer endpoints.
    ///
    /// Generates a new key if the node ID has changed or the clock was set back, because peers reject a handshake that
    /// is older than the previous one. A running mesh tolerates a larger step, because its next handshake is not
    /// immediate.
    pub(super) fn past(
        &mut self,
        node: Option<NodeId>,
        is_running: bool,
    ) -> Result<(Option<[u8; 32]>, Elsewhere), Error> {
        let Some(known) = &self.known else { return Ok(Default::default()) };
        let slack = if is_running { SLACK_RUNNING } else { SLACK };
        if known.node != node || clock() + slack < known.clock {
            self.renew()?;
        }
        Ok((self.known.as_ref().map(|known| known.secret.0), self.elsewhere()))
    }

    /// Returns the stored observed endpoints of peers behind NAT.
    pub(super) fn elsewhere(&self) -> Elsewhere {
        self.known.as_ref().map(|known| known.elsewhere.clone()).unwrap_or_default()
    }

    /// Replaces the private key with a new one, if a key is stored.
    pub(super) fn renew(&mut self) -> Result<(), Error> {
        if let Some(known) = &mut self.known {
            (known.secret, known.clock) = (Secret(draw()?), clock());
        }
        self.behind_since = None;
        Ok(())
    }

    /// Returns the clock offset to record, which is normally the largest one seen. After the clock was set back, the
    /// lower offset is accepted once the wall clock has passed its previous maximum.
    fn most_ahead(&mut self, clock: i64, uptime: i64) -> i64 {
        let known = self.known.as_ref().map_or(clock, |known| known.clock);
        let behind = known.saturating_sub(clock);
        if behind <= SLACK {
            self.behind_since = None;
            return known.max(clock);
        }
        if uptime - *self.behind_since.get_or_insert(uptime) <= behind {
            return known;
        }
        self.behind_since = None;
        clock
    }

    /// Records the current state, and writes the file if the state has changed.
    pub(super) fn keep(&mut self, node: Option<NodeId>, secret: [u8; 32], elsewhere: Elsewhere) {
        let clock = self.most_ahead(clock(), uptime());
        let now = Known { version: VERSION, node, secret: Secret(secret), clock, elsewhere };
        if self.known.as_ref() == Some(&now) {
            return;
        }
        if let Some(Err(error)) = self.path.as_ref().map(|path| write(path, &now)) {
            tracing::warn!(%error, "failed to save the mesh state; the next netd will use a new WireGuard key");
        }
        self.known = Some(now);
    }

    /// Deletes the state and its file. Called when the node no longer has a mesh.
    pub(super) fn forget(&mut self) {
        if self.known.take().is_some() {
            self.path.iter().for_each(|path| drop(fs::remove_file(path)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("golden/kept-v1.json");

    #[test]
    fn a_key_goes_on_with_its_node_while_the_clock_does() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mesh");
        let node = Some(NodeId::from_random(1));
        let begin = || Kept { known: read(&path), path: Some(path.clone()), behind_since: None };
        let elsewhere = Elsewhere::from([(model::MeshKey::new([7; 32]), "192.0.2.2:4000".parse().unwrap())]);
        begin().keep(node, [3; 32], elsewhere.clone());
        assert_eq!(fs::metadata(&path).map(|file| std::os::unix::fs::MetadataExt::mode(&file) & 0o777).unwrap(), 0o600);
        assert_eq!(begin().past(node, false).unwrap(), (Some([3; 32]), elsewhere));
        assert_ne!(begin().past(Some(NodeId::from_random(2)), true).unwrap().0, Some([3; 32]));
        let mut ahead = begin();
        ahead.known.as_mut().unwrap().clock += 30;
        assert_eq!(
            ahead.past(node, true).unwrap().0,
            Some([3; 32]),
            "a running mesh keeps its key when the clock is set back by 30 s"
        );
        assert_ne!(
            ahead.past(node, false).unwrap().0,
            Some([3; 32]),
            "a stopped mesh gets a new key when the clock is set back by 30 s"
        );
        begin().forget();
        assert_eq!(begin().past(node, false).unwrap().0, None);
    }

    #[test]
    fn a_clock_that_was_set_back_counts_once_it_is_later_than_ever() {
        let mut kept = Kept::default();
        assert_eq!(kept.most_ahead(500, 10), 500);
        kept.keep(None, [3; 32], Elsewhere::new());
        kept.known.as_mut().unwrap().clock = 500;
        for (clock, uptime, most) in
            [(470, 100, 500), (470, 130, 500), (470, 131, 470), (470, 132, 500), (499, 900, 500), (505, 901, 505)]
        {
            assert_eq!(kept.most_ahead(clock, uptime), most, "{clock} after {uptime} s");
        }
    }

    #[test]
    fn version_1_is_read_and_written() {
        let known: Known = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!((known.version, known.secret.0, known.elsewhere.len()), (1, [3; 32], 1));
        assert_eq!(serde_json::to_string_pretty(&known).unwrap() + "\n", GOLDEN);
    }
}
