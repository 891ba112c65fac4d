//! Records which daemon owns the data, and what is needed to switch back. It holds no environment, command or mount
//! option, because those may contain passwords.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use sys::fs::Durability;

use crate::document::Container;
use crate::error::{Error, Result};
use crate::plan::{Handover, Member};
use crate::tree;

const FILE: &str = "migration.json";

/// Holds the space for the journal's writes on a full disk.
const RESERVE: &str = "migration.reserve";
const RESERVED_WRITES: usize = 24;
/// What a write may need in addition to the journal's length.
const WRITE_OVERHEAD: usize = 64 << 10;

/// The state of a migration. A phase is recorded before its first step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Docker is unchanged, and has the current data.
    #[default]
    Copying,
    /// Docker has the current data, but its containers are being stopped or brought back.
    Stopped,
    /// Orca has the current data, and its containers are being started.
    Starting,
    /// The containers have moved.
    Done,
}

/// What the journal knows about a copied volume. It outlasts an undo.
#[derive(Serialize, Deserialize)]
pub struct VolumeCopy {
    pub origin: Option<Identity>,
    pub is_live: bool,
    /// The Unix time after which changes are not the migration's. `None` while the volume is being copied.
    pub released_at: Option<Duration>,
}

/// The inode and the birth time of a directory. In older versions of Docker, `CreatedAt` changes with the files.
pub type Identity = (u64, Option<SystemTime>);

impl VolumeCopy {
    pub fn new(source: &Path, is_live: bool) -> Self {
        Self { origin: identity(source), is_live, released_at: None }
    }

    pub fn is_written(&self, target: &Path) -> bool {
        self.released_at.is_some_and(|since| tree::has_changed(target, since))
    }
}

pub fn identity(directory: &Path) -> Option<Identity> {
    directory.metadata().ok().map(|it| (it.ino(), it.created().ok()))
}

#[derive(Default, Serialize, Deserialize)]
pub struct Journal {
    pub phase: Phase,
    /// Orca's ID of each copied image, by Docker's ID.
    pub images: BTreeMap<String, String>,
    /// The copied volumes, by name.
    pub volumes: BTreeMap<String, VolumeCopy>,
    /// The containers, in the order in which they start.
    pub members: Vec<Member>,
    pub handovers: Vec<Handover>,
    /// Docker's `StartedAt` of the run that the migration ends, by container name.
    pub starts: BTreeMap<String, String>,
    /// The Unix time at which the copies were complete. Zero as long as no start request can have reached Orca.
    pub switched_at: Duration,
    /// The absolute path at which the last command reached Docker.
    pub docker_socket: PathBuf,
    /// How many more times Orca's daemon may try to recover the switch.
    pub attempts_left: u32,
    /// The IDs of the containers that have run in Orca, and whose removal the user has confirmed.
    pub discarded: Vec<String>,
}

impl Journal {
    /// Reads the journal in Orca's data directory.
    pub fn read(root: &Path) -> Result<Self> {
        let path = root.join(FILE);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| Error::file("read", &path, error)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Error::file("read", &path, error)),
        }
    }

    /// Returns whether Orca's daemon should take over if no command is running.
    pub fn needs_recovery(&self) -> bool {
        matches!(self.phase, Phase::Stopped | Phase::Starting) && self.attempts_left > 0
    }

    /// Records that changes to the volumes after the Unix time `since` are not the migration's.
    pub fn release_volumes(&mut self, since: Duration) {
        for copy in self.volumes.values_mut() {
            copy.released_at.get_or_insert(since);
        }
    }

    /// Returns whether Docker has started a container again since the migration stopped it.
    pub fn has_restarted(&self, container: &Container) -> bool {
        let has_run = container.0["State"]["Status"] != "created";
        has_run && self.starts.get(container.name()).is_some_and(|it| it != container.started_at())
    }

    /// Sets aside the space that switching back needs.
    pub fn reserve(&self, root: &Path) -> Result<()> {
        let path = root.join(RESERVE);
        let length = serde_json::to_vec(self).map_err(|error| Error::file("write", &path, error))?.len();
        let filler = vec![0xff_u8; RESERVED_WRITES * (length + WRITE_OVERHEAD)];
        sys::fs::write_atomic(&path, &filler, 0o600, Durability::Synced)
            .map_err(|error| Error::file("write", &path, error))
    }

    /// Forgets a switch that was reverted, and frees the reserve.
    pub fn reset(&mut self, root: &Path) -> Result<()> {
        let Self { images, volumes, .. } = std::mem::take(self);
        *self = Self { images, volumes, ..Self::default() };
        self.save(root, Phase::Copying)?;

        let path = root.join(RESERVE);
        sys::fs::remove_synced(&path).map_err(|error| Error::file("remove", &path, error))
    }

    /// Enters `phase` and writes the journal durably.
    pub fn save(&mut self, root: &Path, phase: Phase) -> Result<()> {
        self.phase = phase;

        let path = root.join(FILE);
        let bytes = serde_json::to_vec(&*self).map_err(|error| Error::file("write", &path, error))?;
        with_reserve(root, bytes.len(), || sys::fs::write_atomic(&path, &bytes, 0o600, Durability::Synced))
            .map_err(|error| Error::file("write", &path, error))
    }
}

/// Repeats a write of `length` bytes while the disk is full. Frees the reserve in steps, because other programs take
/// whatever is left over.
fn with_reserve(root: &Path, length: usize, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let path = root.join(RESERVE);
    loop {
        let Err(error) = write() else { return Ok(()) };
        let left = path.metadata().map_or(0, |it| it.len());
        if left == 0 || !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            return Err(error);
        }
        File::options().write(true).open(&path)?.set_len(left.saturating_sub((length + WRITE_OVERHEAD) as u64))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_uses_the_reserve_in_steps() {
        let root = tempfile::tempdir().unwrap();
        Journal::default().reserve(root.path()).unwrap();
        let left = || root.path().join(RESERVE).metadata().unwrap().len();
        let full = || Err(io::Error::from(ErrorKind::StorageFull));

        for _ in 0..RESERVED_WRITES {
            let before = left();
            with_reserve(root.path(), 1, || if left() < before { Ok(()) } else { full() }).unwrap();
        }
        assert!(with_reserve(root.path(), 1, full).is_err());
    }
}
