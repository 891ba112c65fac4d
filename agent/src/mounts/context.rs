//! What the steps that prepare a container's mounts share.

use std::path::{Path, PathBuf};

use image::MergedRoot;
use model::shim::IdMap;
use model::{Assignments, ContainerId, Propagation, Setting};
use volume::Volumes;

use super::relabel;
use crate::bundle::{MountPoint, selinux};
use crate::paths::Paths;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The node resources and settings that are needed to prepare a container's mounts.
pub struct MountContext<'a> {
    /// The node's directories.
    pub paths: &'a Paths,
    /// The node's volumes.
    pub volumes: &'a Volumes,
    /// The container's current root filesystem: its writable layer on top of the image layers.
    pub root: &'a MergedRoot,
    /// The node's images.
    pub images: Images<'a>,
    /// The assignments that contain the secret and config payloads.
    pub contents: &'a Assignments,
    /// The kernel's major and minor version.
    pub kernel: (u32, u32),
    /// The node's hostname.
    pub hostname: &'a str,
    /// The CPU architecture: `x86_64` or `aarch64`.
    pub architecture: &'a str,
    /// The name under which reference-counted mounts are held: the container ID for a run, or a unique name for a file
    /// operation.
    pub consumer: &'a str,
    /// The container's ID mappings, or `None` if it uses the host's user namespace.
    pub map: Option<&'a IdMap>,
    /// Whether `map` applies to the owners of the files in volumes, because their mounts are not idmapped.
    pub volumes_have_host_ids: bool,
    /// The container to which the scratch volumes belong.
    pub scratch_owner: ContainerId,
}

/// Access to the images that image mounts refer to.
#[derive(Clone, Copy)]
pub struct Images<'a> {
    pub store: &'a image::Store,
    pub unpacker: &'a image::Unpacker,
}

impl MountContext<'_> {
    /// Returns whether the mounts are for running the container, as opposed to only accessing its files.
    pub(super) fn for_run(&self, record: &ContainerRecord) -> bool {
        self.consumer == record.id.to_string()
    }

    /// Maps a container UID and GID to host IDs.
    pub(super) fn to_host_ids(&self, (uid, gid): (u32, u32)) -> Result<(u32, u32)> {
        let Some(map) = self.map else { return Ok((uid, gid)) };
        map.uid(uid).zip(map.gid(gid)).ok_or_else(|| Error::Spec {
            key: Setting::Owner,
            value: format!("{uid}:{gid}"),
            reason: "the container's user namespace has no such user or group".into(),
        })
    }
}

/// Gives a volume the SELinux label that all containers may access, if SELinux confines this container. This matches
/// Docker, which mounts volumes with `z`.
pub(super) fn relabel_shared(record: &ContainerRecord, source: &Path, context: &MountContext<'_>) -> Result<()> {
    match relabel::labels(record).filter(|_| context.for_run(record)) {
        Some(labels) => relabel::set_once(source, &selinux::shared_label(&labels.mount)),
        None => Ok(()),
    }
}

pub(super) fn bind(target: &str, source: PathBuf, read_only: bool, propagation: Propagation) -> MountPoint {
    let access = if read_only { "ro" } else { "rw" };
    let options = ["rbind", access, propagation.as_str()].map(String::from).to_vec();
    MountPoint { target: target.into(), kind: "bind", source, options }
}
