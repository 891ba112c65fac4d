//! The extended attributes (xattrs) that mark opaque directories and replaced devices in unpacked layers.

use std::os::fd::{AsRawFd, OwnedFd};

use image_io::tree::node::read_xattrs;
use image_io::xattr::read_value;
pub use image_io::xattr::{belongs_to_file, is_on_fuse, is_overlay, read_with};
use rustix::io::Errno;
pub use sys::overlay::opaque_xattr;

use crate::archive::{Entry, Kind};

/// Holds the numbers of the character device that an empty file stands for. With this prefix, an image cannot set it,
/// and overlayfs hides it from containers.
const DEVICE_XATTR: &str = "user.overlay.orca.device";

/// Turns a character device into an empty file from which [`replaced_device`] can recover it.
pub fn replace_device(entry: &mut Entry) {
    if let Kind::CharDevice(major, minor) = entry.kind {
        entry.kind = Kind::File(0);
        entry.xattrs.push((DEVICE_XATTR.into(), format!("{major}:{minor}").into_bytes()));
    }
}

/// Returns the device that an empty file in an unpacked layer stands for, if any.
pub fn replaced_device(node: &OwnedFd) -> Result<Option<Kind>, Errno> {
    let found = read_xattrs(node, |name| name == DEVICE_XATTR.as_bytes())?;
    Ok(found.first().and_then(|(_, value)| {
        let (major, minor) = std::str::from_utf8(value).ok()?.split_once(':')?;
        Some(Kind::CharDevice(major.parse().ok()?, minor.parse().ok()?))
    }))
}

/// Returns whether a directory is opaque, so that overlayfs hides its contents in lower layers.
pub fn is_opaque(dir: &OwnedFd) -> Result<bool, Errno> {
    let path = format!("/proc/self/fd/{}", dir.as_raw_fd());
    let found = read_value(|buffer| rustix::fs::getxattr(path.as_str(), opaque_xattr(), buffer))?;
    Ok(found.as_deref() == Some(b"y"))
}
