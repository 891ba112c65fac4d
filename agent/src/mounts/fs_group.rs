//! Gives a container's `fs_group` access to its volumes, secrets and configs.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use model::{ContainerSpec, FileTarget, Mount};

use super::context::MountContext;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// Shares the volume `name`, whose files are at `root`, unless they belong to the host, a plugin or a file server.
pub fn share_volume(
    record: &ContainerRecord,
    mount: &Mount,
    name: &str,
    root: &Path,
    context: &MountContext<'_>,
) -> Result<()> {
    let Some(gid) = record.spec.fs_group.filter(|_| !mount.read_only && context.for_run(record)) else { return Ok(()) };
    if context.volumes.is_host_path(name) || context.volumes.get(name).is_none_or(|it| it.spec.is_network()) {
        return Ok(());
    }

    let on_disk = if context.volumes_have_host_ids { context.to_host_ids((0, gid))?.1 } else { gid };
    share_once(root, on_disk, context)
}

/// Shares the scratch volume at `root`.
pub fn share_scratch(record: &ContainerRecord, root: &Path, context: &MountContext<'_>) -> Result<()> {
    let Some(gid) = record.spec.fs_group.filter(|_| context.for_run(record)) else { return Ok(()) };
    share_once(root, context.to_host_ids((0, gid))?.1, context)
}

/// Shares a tree once per task and boot, so that a later start does not undo the modes that an init step has set.
fn share_once(root: &Path, gid: u32, context: &MountContext<'_>) -> Result<()> {
    let directory = context.paths.memory_files(context.scratch_owner);
    let tree = oci::Digest::sha256(root.as_os_str().as_encoded_bytes()).hex();
    let marker = directory.join(format!("group-{gid}-{tree}"));
    if marker.exists() {
        return Ok(());
    }

    volume::fs_group::share_with_group(root, gid).map_err(Error::io("apply x-orca-fs-group to", root))?;

    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    created.and_then(|()| fs::write(&marker, "")).map_err(Error::io("create", &marker))
}

/// Returns the owner and mode of a secret or config. One that names no group becomes readable by `fs_group`.
pub fn file_target(spec: &ContainerSpec, file: &FileTarget) -> FileTarget {
    match spec.fs_group.filter(|_| matches!(file.gid.as_str(), "" | "0")) {
        Some(gid) => FileTarget { gid: gid.to_string(), mode: file.mode | 0o440, ..file.clone() },
        None => file.clone(),
    }
}
