//! Applies `linux.readonlyPaths` and `linux.maskedPaths`. Only a path that does not exist is skipped.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::mount::MsFlags;
use rustix::fs::FileType;
use rustix::io::Errno;

use crate::error::{Error, Result};
use crate::file_kind::is_null_device;
use crate::mount::tree;
use crate::mount_targets;
use crate::rootfs::{Rootfs, file_type};

/// Covers each path with a read-only mount of itself.
pub fn make_read_only(root: &Rootfs, paths: &[String]) -> Result<()> {
    for path in paths {
        let Some(node) = open(root, path)? else { continue };
        tree::bind(&node, &node).and_then(tree::make_read_only).map_err(Error::io("protect", path))?;
    }
    Ok(())
}

/// Covers each directory with an empty tmpfs, which gets the SELinux option `context`, and each file with the null
/// device.
pub fn hide(root: &Rootfs, paths: &[String], context: Option<String>) -> Result<()> {
    // The container may have replaced its null device (CVE-2025-31133).
    let null = root.open_resolved("/dev/null").ok().filter(|null| is_null_device(null));
    let options: Vec<String> = context.into_iter().chain(["ro".to_owned()]).collect();

    for path in paths {
        let Some(node) = open(root, path)? else { continue };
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

fn open(root: &Rootfs, path: &str) -> Result<Option<OwnedFd>> {
    match root.open_resolved(&mount_targets::resolve_protected(root, path)?) {
        Err(Errno::NOENT) => Ok(None),
        opened => opened.map(Some).map_err(Error::io("open", path)),
    }
}
