//! Mounts whose target is inside a volume or bind mount.
//!
//! Another container that shares the volume can replace a directory in the target path with a symlink after the target
//! was validated (CVE-2021-30465). libcontainer therefore creates these mounts in a staging directory in the
//! container's private `/dev`. The init process then moves each mount to its target by file descriptor, without
//! following symlinks.
//!
//! Mounts on a standard device or symlink in `/dev` are staged too, because libcontainer fails if it cannot create it.

use std::io;
use std::path::Path;

use model::MOUNT_STAGING_DIRECTORY;
use model::shim::ShimSpec;
use rustix::fs::FileType;
use rustix::mount::{MoveMountFlags, move_mount};
use serde_json::{Value, json};

use super::devices::DEFAULT_DEVICES;
use crate::config::MountView;
use crate::error::{Result, ShimError};
use crate::rootfs::{Rootfs, file_type, is_within};

/// The symlinks that libcontainer creates in every container. As with runc, a mount takes the place of such a symlink.
const DEFAULT_SYMLINKS: [&str; 4] = ["/dev/fd", "/dev/stdin", "/dev/stdout", "/dev/stderr"];

/// The resolved targets of the staged mounts, in mount order.
pub struct NestedMounts(Vec<String>);

impl NestedMounts {
    /// Redirects the nested mounts of `config` to the staging directory. `mounts` must list the mounts of `config` in
    /// the same order, with resolved destinations.
    pub fn stage(config: &mut Value, mounts: &[MountView], spec: &ShimSpec) -> Self {
        let devices = mounts.iter().rev().find(|mount| mount.destination == "/dev");
        let can_stage = devices.is_some_and(|mount| mount.is_of_type("tmpfs") || mount.replaces_dev(spec));
        let Some(entries) = config.get_mut("mounts").and_then(Value::as_array_mut).filter(|_| can_stage) else {
            return Self(Vec::new());
        };
        let mut targets = Vec::new();
        let mut staged = Vec::new();
        for (index, (mut entry, mount)) in std::mem::take(entries).into_iter().zip(mounts).enumerate() {
            let target = &mount.destination;
            // Terminals are needed before any mount can be moved, so mounts inside a bind at /dev are not staged.
            let encloses = |outer: &MountView| {
                outer.is_bind()
                    && outer.destination != "/dev"
                    && outer.destination != *target
                    && is_within(target, &outer.destination)
            };

            let is_covered = || mounts[index + 1..].iter().any(|later| is_within(target, &later.destination));
            let is_standard = DEFAULT_DEVICES.contains(&target.as_str()) || default_symlink_at(target).is_some();
            if !mounts[..index].iter().any(encloses) && !is_standard {
                entries.push(entry);
            } else if !is_covered() {
                entry["destination"] = json!(staged_path(targets.len()));
                staged.push(entry);
                targets.push(target.clone());
            }
        }

        entries.extend(staged);
        Self(targets)
    }

    /// Moves the staged mounts to their targets. Runs in the container's init process, after pivot_root(2).
    ///
    /// # Errors
    /// Fails if a target now contains a symlink, or cannot be created.
    pub fn attach(&self, root: &Rootfs) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        for (index, target) in self.0.iter().enumerate() {
            move_to_target(root, &staged_path(index), target)
                .map_err(|error| ShimError::MountTarget { target: target.clone(), reason: error.to_string() })?;
        }
        std::fs::remove_dir(MOUNT_STAGING_DIRECTORY).map_err(ShimError::io("remove", MOUNT_STAGING_DIRECTORY))
    }
}

fn staged_path(index: usize) -> String {
    format!("{MOUNT_STAGING_DIRECTORY}/{index}")
}

/// Returns the default symlink that is `target` or one of its parents.
fn default_symlink_at(target: &str) -> Option<&'static str> {
    DEFAULT_SYMLINKS.into_iter().find(|link| is_within(target, link))
}

fn move_to_target(root: &Rootfs, staged: &str, target: &str) -> io::Result<()> {
    let mount = root.open_resolved(staged)?;
    let is_directory = file_type(&mount)? == FileType::Directory;
    if let Some(link) = default_symlink_at(target).filter(|link| Path::new(link).is_symlink()) {
        std::fs::remove_file(link)?;
    }
    let target = root.create(target, is_directory)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    move_mount(&mount, "", &target, "", flags)?;
    if is_directory { std::fs::remove_dir(staged) } else { std::fs::remove_file(staged) }
}
