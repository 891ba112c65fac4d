//! Which data of a container its backups and standby copies cover, and what can replace a lost volume.

use std::collections::BTreeSet;
use std::path::Path;

use crate::{
    BackupMethod, BackupOwner, BackupRepository, ContainerSpec, Mount, MountSource, NodeId, Service, ServiceSpec,
    Standby, Timestamp, VolumePolicy, has_cache_label,
};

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

impl ProjectMount {
    /// Returns whether the container has the project and the key of `service`.
    pub fn belongs_to(&self, service: &Service) -> bool {
        service.spec.owning_stack() == Some(&self.project) && service.spec.key() == self.service
    }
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

impl ServiceSpec {
    /// Returns the mounts through which `container` writes to a volume whose files are backed up or have a standby.
    pub fn copied_mounts<'a>(&'a self, container: &'a ContainerSpec) -> impl Iterator<Item = &'a Mount> {
        let copies_files = |policy: &VolumePolicy| {
            let backs_up_files = policy.backup.as_ref().is_some_and(|it| !matches!(it.method, BackupMethod::Dump(_)));
            backs_up_files || policy.standby.is_some()
        };
        let policy = |mount: &Mount| self.volume_policies.get(mount.writable_volume()?);
        container.mounts.iter().filter(move |mount| policy(mount).is_some_and(copies_files))
    }

    /// Checks that the data of `container` reaches its copied volumes, given the `VOLUME` paths of its image.
    ///
    /// # Errors
    /// Fails if a `VOLUME` without a mount lies below such a volume, or if no `VOLUME` has a mount.
    pub fn check_image_volumes(&self, container: &ContainerSpec, declared: &BTreeSet<String>) -> Result<(), String> {
        let is_mounted = |path: &str| {
            let mut mounts = container.mounts.iter().filter(|mount| mount.target == path);
            mounts.any(|mount| !matches!(mount.source, MountSource::Volume { name: None, .. }))
        };
        let lasting = declared.iter().filter(|path| !is_transient_path(path) && !has_cache_label(&self.labels));
        let (known, anonymous): (Vec<_>, Vec<_>) =
            lasting.partition(|path| is_mounted(path) || container.is_exempt_from_backups(path));

        for mount in self.copied_mounts(container) {
            let below = anonymous.iter().find(|path| Path::new(path).starts_with(&mount.target));
            let Some(path) = below.or(anonymous.first().filter(|_| known.is_empty())) else { continue };

            return Err(format!(
                "the image keeps its data in {path:.255}, which becomes an anonymous volume, so the copies of volume \
                 {} at {} would lack it. Mount a named volume at {path:.255} or, if those files need no backup, give \
                 the service the label {NO_BACKUP_LABEL}={path:.255}",
                mount.writable_volume().unwrap_or_default(),
                mount.target,
            ));
        }
        Ok(())
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BackupPolicy, DumpCommands};

    fn database(target: &str) -> ServiceSpec {
        let source =
            MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
        let mut spec = ServiceSpec::default();
        spec.container.mounts.push(Mount { target: target.into(), read_only: false, source });
        spec.volume_policies.entry("data".into()).or_default().backup = Some(BackupPolicy::new("nas"));
        spec
    }

    fn is_accepted(spec: &ServiceSpec, declared: &[&str]) -> bool {
        spec.check_image_volumes(&spec.container, &declared.iter().map(|it| it.to_string()).collect()).is_ok()
    }

    #[test]
    fn image_must_keep_its_data_in_a_named_volume() {
        for (target, declared, expected) in [
            ("/db", &[][..], true),
            ("/db", &["/db"], true),
            ("/db", &["/db/data"], false),
            ("/db/data", &["/db"], false),
            ("/data", &["/db"], false),
            ("/db", &["/db", "/db/wal"], false),
            ("/data/db", &["/data/db", "/data/db-config"], true),
            ("/uploads", &["/tmp"], true),
        ] {
            assert_eq!(is_accepted(&database(target), declared), expected, "{target} with {declared:?}");
        }
    }

    #[test]
    fn label_and_dump_make_the_path_irrelevant() {
        let mut labelled = database("/db");
        labelled.container.labels.insert(NO_BACKUP_LABEL.into(), "/other, /db/logs/".into());
        assert!(is_accepted(&labelled, &["/db/logs"]));
        assert!(!is_accepted(&labelled, &["/db/logs", "/db/data"]));

        let mut dumped = database("/db");
        let method = BackupMethod::Dump(DumpCommands { dump: vec!["a".into()], restore: vec!["b".into()] });
        dumped.volume_policies.entry("data".into()).or_default().backup =
            Some(BackupPolicy { method, ..BackupPolicy::new("nas") });
        assert!(is_accepted(&dumped, &["/db/data"]));
    }
}
