//! Which volumes are local to a node, and which storage allows only one writer per slot.

use std::collections::BTreeMap;

use crate::{CACHE_VOLUME_LABEL, ContainerSpec, Mount, MountSource, VolumeSpec};

/// The label that lets replicas, and a task and its predecessor, write to one copy of a volume together, if it is
/// `true`. On a service, it applies to all volumes and host paths.
pub const SHARED_VOLUME_LABEL: &str = "io.orca.volume.shared";

/// The types of network and cluster file systems, without the prefix `fuse.`.
const NETWORK_FILE_SYSTEMS: &str = "9p afs beegfs ceph ceph-fuse cifs davfs gcsfuse gfs2 glusterfs gpfs juicefs \
    lustre mfs nfs nfs4 ocfs2 rclone s3fs seaweedfs smb3 sshfs virtiofs";

/// The host paths that hold sockets, devices or the time zone, and are often mounted without `:ro`.
const DATALESS_PATHS: [&str; 7] = ["/dev", "/proc", "/sys", "/run", "/var/run", "/etc/localtime", "/etc/timezone"];

/// Returns whether a file system of this type, as in mount(8), has the same files on every node that mounts it.
pub fn is_network_file_system(kind: &str) -> bool {
    let kind = kind.strip_prefix("fuse.").unwrap_or(kind);
    NETWORK_FILE_SYSTEMS.split(' ').any(|known| known == kind)
}

/// Returns whether the labels of a volume or service set [`SHARED_VOLUME_LABEL`].
pub fn has_shared_label(labels: &BTreeMap<String, String>) -> bool {
    labels.get(SHARED_VOLUME_LABEL).is_some_and(|value| value == "true")
}

/// Returns whether the labels of a volume or service set [`CACHE_VOLUME_LABEL`].
pub fn has_cache_label(labels: &BTreeMap<String, String>) -> bool {
    labels.get(CACHE_VOLUME_LABEL).is_some_and(|value| value == "true")
}

/// Returns whether each task expands this volume name differently.
pub fn is_per_task(template: &str) -> bool {
    template.contains(".Task.ID") || template.contains(".Task.ShortID") || template.contains(".Task.Name")
}

/// Returns whether each task, slot or node expands this volume name differently.
pub fn is_per_replica(template: &str) -> bool {
    let is_per_node = template.contains(".Node.ID") || template.contains(".Node.Hostname");
    is_per_task(template) || crate::depends_on_slot(template) || is_per_node
}

impl VolumeSpec {
    /// Returns whether the options mount a network file system.
    pub fn is_network(&self) -> bool {
        self.driver_opts.get("type").is_some_and(|kind| is_network_file_system(kind))
    }

    /// Returns whether the data is on a disk of one node, according to the options. Only the node knows whether the
    /// directory of a bind-backed volume is on a network file system.
    pub fn is_local(&self) -> bool {
        let is_in_memory = self.driver_opts.get("type").is_some_and(|kind| kind == "tmpfs" || kind == "ramfs");
        self.driver.is_none() && !is_in_memory && !self.is_network()
    }
}

impl Mount {
    /// Returns the name of the volume, if this is a writable mount of a named volume.
    pub fn writable_volume(&self) -> Option<&str> {
        let MountSource::Volume { name, .. } = &self.source else { return None };
        name.as_deref().filter(|_| !self.read_only)
    }

    /// Returns the path on the host, if this is a writable bind mount.
    pub fn writable_path(&self) -> Option<&str> {
        let MountSource::Bind { path, .. } = &self.source else { return None };
        (!self.read_only).then_some(path)
    }

    /// Returns the name of the volume, if this is a writable mount of a named volume that is not marked as shared, and
    /// whose files the next task of the slot would have too.
    pub fn exclusive_volume(&self) -> Option<&str> {
        let MountSource::Volume { spec, .. } = &self.source else { return None };
        let is_guarded = spec.is_local() || spec.is_network() || spec.driver.is_some();
        self.writable_volume().filter(|name| is_guarded && !has_shared_label(&spec.labels) && !is_per_task(name))
    }

    /// Returns the path on the host, if this is a writable bind mount that can hold data. Managers see only the name.
    pub fn exclusive_path(&self) -> Option<&str> {
        let is_special = |path: &str| {
            path.ends_with(".sock")
                || path.ends_with(".socket")
                || DATALESS_PATHS.iter().any(|it| std::path::Path::new(path).starts_with(it))
        };
        self.writable_path().filter(|path| !is_special(path) && !is_per_task(path))
    }

    /// Returns the [volume](Self::exclusive_volume) or [host path](Self::exclusive_path) that has one writer at a time.
    /// Only a path contains a slash.
    pub fn exclusive_storage(&self) -> Option<&str> {
        self.exclusive_volume().or_else(|| self.exclusive_path())
    }
}

impl ContainerSpec {
    /// Returns whether two containers have the same image name, whatever its registry, namespace, tag or digest.
    pub fn has_same_repository(&self, other: &Self) -> bool {
        fn name(image: &str) -> Option<&str> {
            image.rsplit('/').next()?.split([':', '@']).next()
        }
        name(&self.image) == name(&other.image)
    }

    /// Returns whether two containers declare the same entrypoint and command.
    pub fn has_same_command(&self, other: &Self) -> bool {
        self.entrypoint == other.entrypoint && self.command == other.command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind(path: &str) -> Mount {
        let source = MountSource::Bind {
            path: path.into(),
            create: false,
            propagation: Default::default(),
            recursive: Default::default(),
            relabel: None,
        };
        Mount { target: "/data".into(), read_only: false, source }
    }

    #[test]
    fn writable_host_path_is_exclusive_if_it_can_hold_data() {
        for path in ["/srv/data", "/devel", "/var/running", "/srv/{{.Task.Slot}}"] {
            assert_eq!(bind(path).exclusive_path(), Some(path));
        }
        for path in ["/srv/a.sock", "/srv/a.socket", "/dev", "/var/run/app", "/etc/localtime", "/srv/{{.Task.ID}}"] {
            assert_eq!(bind(path).exclusive_path(), None);
        }
        assert_eq!(Mount { read_only: true, ..bind("/srv/data") }.exclusive_path(), None);
    }
}
