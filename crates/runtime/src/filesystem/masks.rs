//! Applies `linux.readonlyPaths` and `linux.maskedPaths`. Only a path that does not exist is skipped.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use model::clean_container_path;
use nix::mount::MsFlags;
use rustix::fs::FileType;
use rustix::io::Errno;

use super::Filesystem;
use crate::error::{Error, Result};
use crate::file_kind::{PROCFS, SYSFS, is_null_device, is_on_fs};
use crate::mount::tree;
use crate::mount_targets;
use crate::rootfs::{Rootfs, file_type, is_within};

/// Covers each path with a read-only mount of itself.
pub fn make_read_only(filesystem: &Filesystem<'_>, paths: &[String]) -> Result<()> {
    for path in paths {
        let Some(node) = open(filesystem, path)? else { continue };
        tree::bind(&node, &node).and_then(tree::make_read_only).map_err(Error::io("protect", path))?;
    }
    Ok(())
}

/// Covers each directory with an empty tmpfs, which gets the SELinux option `context`, and each file with the null
/// device.
pub fn hide(filesystem: &Filesystem<'_>, paths: &[String], context: Option<String>) -> Result<()> {
    // The container may have replaced its null device (CVE-2025-31133).
    let null = filesystem.root.open_resolved("/dev/null").ok().filter(|null| is_null_device(null));
    let options: Vec<String> = context.into_iter().chain(["ro".to_owned()]).collect();

    for (index, path) in paths.iter().enumerate() {
        let is_hidden = |earlier: &String| is_within(&clean_container_path(path), &clean_container_path(earlier));
        if paths[..index].iter().any(is_hidden) {
            continue;
        }

        let Some(node) = open(filesystem, path)? else { continue };
        cover(&node, null.as_ref(), &options).map_err(Error::io("mask", path))?;
    }
    Ok(())
}

fn cover(node: &OwnedFd, null: Option<&OwnedFd>, tmpfs_options: &[String]) -> io::Result<()> {
    if file_type(node)? == FileType::Directory {
        let empty = tree::create("tmpfs", Path::new("tmpfs"), tmpfs_options, MsFlags::MS_RDONLY)?;
        return tree::attach(&empty, node);
    }
    if let Some(null) = null {
        return tree::bind(null, node).map(drop);
    }

    let of_host = tree::clone_path(Path::new("/dev/null"), false)?;
    if !is_null_device(&of_host) {
        return Err(io::Error::other("the host's /dev/null is not the null device"));
    }
    tree::attach(&of_host, node)?;
    // The container could otherwise change the mode of the host's device.
    tree::make_read_only(of_host)
}

fn open(filesystem: &Filesystem<'_>, path: &str) -> Result<Option<OwnedFd>> {
    let resolved = mount_targets::resolve_protected(&filesystem.root, path)?;
    let declared = clean_container_path(path);
    let opened = match kernel_mount_around(filesystem, &declared)? {
        Some((top, rest)) => top.open_resolved(&top.resolve(rest).map_err(Error::io("open", path))?),
        None => filesystem.root.open_resolved(&resolved),
    };

    match opened {
        Err(Errno::NOENT) => Ok(None),
        opened => opened.map(Some).map_err(Error::io("open", path)),
    }
}

/// Opens the procfs or sysfs mount that contains `path`, and returns it with the rest of the path.
///
/// A container that shares the root directory can rename a mount point. Everything below it would then seem to be
/// missing, and stay unprotected under the new name (CVE-2019-19921).
fn kernel_mount_around<'p>(filesystem: &Filesystem<'_>, path: &'p str) -> Result<Option<(Rootfs, &'p str)>> {
    for (target, mount) in filesystem.visible.iter().filter(|(target, _)| is_within(path, target)) {
        let magic = match mount.kind {
            "proc" => PROCFS,
            "sysfs" => SYSFS,
            _ => continue,
        };

        let top = filesystem.root.open_resolved(target).ok().filter(|top| is_on_fs(top, magic));
        let top = top.ok_or_else(|| Error::mount_target(target, "another process has moved the mount point"))?;
        return Ok(path.strip_prefix(target.as_str()).map(|rest| (Rootfs::from(top), rest)));
    }
    Ok(None)
}
