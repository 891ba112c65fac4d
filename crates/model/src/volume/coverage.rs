//! Which data of a container its backups and standby copies cover, and what can replace a lost volume.

use std::path::Path;

use crate::{BackupOwner, BackupRepository, ContainerSpec, NodeId, Standby, Timestamp};

/// The container label that lists, separated by commas, the paths in the container whose files need no backup.
pub const NO_BACKUP_LABEL: &str = "io.orca.volume.no-backup";

/// The paths in a container whose files do not last by convention (Filesystem Hierarchy Standard).
const TRANSIENT_PATHS: [&str; 7] = ["/dev", "/run", "/sys", "/tmp", "/var/cache", "/var/run", "/var/tmp"];

/// A named volume that a container of a Compose project writes to, whichever client has created the container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProjectMount {
    pub volume: String,
    pub project: String,
    /// The service's key in the project.
    pub service: String,
    /// Whether [`NO_BACKUP_LABEL`] lists the mount.
    pub is_exempt: bool,
}

impl ContainerSpec {
    /// Returns whether [`NO_BACKUP_LABEL`] lists `path`.
    pub fn is_exempt_from_backups(&self, path: &str) -> bool {
        let listed = self.labels.get(NO_BACKUP_LABEL).into_iter().flat_map(|value| value.split(','));
        listed.map(str::trim).any(|it| Path::new(it) == Path::new(path))
    }
}

/// Returns whether the files at `path` in a container are temporary by convention.
pub fn is_transient_path(path: &str) -> bool {
    TRANSIENT_PATHS.iter().any(|it| Path::new(path).starts_with(it))
}

/// The copies that can take the place of a volume whose node or data is lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeFallback {
    /// The time of the newest standby copy.
    pub standby: Option<Timestamp>,
    /// The time of the newest good backup.
    pub backup: Option<Timestamp>,
    /// Selects that backup, if other copies of the volume have backups too.
    copy: Option<String>,
}

impl VolumeFallback {
    /// Finds the copies of the volume `name` on `node`.
    pub fn find<'a>(
        name: &str,
        node: NodeId,
        mut standbys: impl Iterator<Item = &'a Standby>,
        repositories: impl Iterator<Item = &'a BackupRepository>,
    ) -> Self {
        let named = Vec::from_iter(repositories.filter(|it| it.volume == name && it.owner != BackupOwner::Cluster));
        let is_ambiguous = named.iter().any(|it| it.owner != named[0].owner);
        let own = named.iter().filter(|it| it.node == node || !is_ambiguous);
        let newest = own.filter_map(|it| Some((it.last_good()?.at, it))).max_by_key(|(at, _)| *at);

        Self {
            standby: standbys.find(|it| it.covers(name, node)).and_then(|it| Some(it.newest()?.report.as_of)),
            backup: newest.map(|(at, _)| at),
            copy: newest.filter(|_| is_ambiguous).map(|(_, it)| it.owner.to_string()),
        }
    }

    /// Says what to do about the volume `name`, which is out of reach on the node `host`.
    pub fn advice(&self, name: &str, host: &str) -> String {
        let promote = format!("use the standby copy: `orca volume promote {name}`");
        let options = self.copy.as_ref().map(|copy| format!("--copy {copy} ")).unwrap_or_default();
        let restore = format!("restore a backup: `orca backup restore {options}--node NODE --accept-data-loss {name}`");

        let choice = match (self.standby, self.backup) {
            (Some(_), Some(_)) => format!("{promote}, or {restore}"),
            (Some(_), None) => promote,
            (None, Some(_)) => restore,
            (None, None) => {
                format!("start without the data: `orca volume rm --cluster --accept-data-loss --node {host} {name}`")
            }
        };
        format!("make that node and its data available, or {choice}")
    }
}
