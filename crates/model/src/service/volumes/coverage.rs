//! Which data of a service's containers its backups and standby copies cover.

use std::collections::BTreeSet;
use std::path::Path;

use crate::{
    BackupMethod, ContainerSpec, Mount, MountSource, NO_BACKUP_LABEL, ProjectMount, Service, ServiceSpec, VolumePolicy,
    has_cache_label, is_transient_path,
};

impl ProjectMount {
    /// Returns whether the container has the project and the key of `service`.
    pub fn belongs_to(&self, service: &Service) -> bool {
        service.spec.owning_stack() == Some(&self.project) && service.spec.key() == self.service
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BackupMethod, Mount, MountSource, ServiceSpec};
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
