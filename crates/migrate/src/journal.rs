//! Records which daemon owns the data, and what is needed to switch back. It holds no environment, command or mount
//! option, because those may contain passwords.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sys::fs::Durability;

use crate::error::{Error, Result};
use crate::ownership::VolumeCopy;
use crate::plan::{Handover, Member};

const FILE: &str = "migration.json";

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
    /// The Unix time at which the copies were complete.
    pub switched_at: Duration,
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

    /// Records that changes to the volumes after the Unix time `since` are not the migration's.
    pub fn release_volumes(&mut self, since: Duration) {
        for copy in self.volumes.values_mut() {
            copy.released_at.get_or_insert(since);
        }
    }

    /// Enters `phase` and writes the journal durably.
    pub fn save(&mut self, root: &Path, phase: Phase) -> Result<()> {
        self.phase = phase;

        let path = root.join(FILE);
        let bytes = serde_json::to_vec(&*self).map_err(|error| Error::file("write", &path, error))?;
        sys::fs::write_atomic(&path, &bytes, 0o600, Durability::Synced)
            .map_err(|error| Error::file("write", &path, error))
    }
}
