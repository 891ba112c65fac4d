//! Reads the extended attributes (xattrs) of a file that is opened with `O_PATH`.

use std::os::fd::{AsRawFd, OwnedFd};

use image_io::xattr::{Attribute, read_value};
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
    let found = read(node, |name| name == DEVICE_XATTR.as_bytes())?;
    Ok(found.first().and_then(|(_, value)| {
        let (major, minor) = std::str::from_utf8(value).ok()?.split_once(':')?;
        Some(Kind::CharDevice(major.parse().ok()?, minor.parse().ok()?))
    }))
}

/// Reads the wanted xattrs of a file opened with `O_PATH`, sorted by name.
pub fn read(node: &OwnedFd, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<Attribute>, Errno> {
    // xattr calls do not work on an `O_PATH` descriptor, but its link in `/proc` refers to exactly the same file.
    let path = format!("/proc/self/fd/{}", node.as_raw_fd());
    read_with(
        |buffer| match rustix::fs::listxattr(path.as_str(), buffer) {
            Err(Errno::IO) if is_on_fuse(node) => Ok(0),
            listed => listed,
        },
        |name, buffer| rustix::fs::getxattr(path.as_str(), name, buffer),
        is_wanted,
    )
}

/// Returns whether a directory is opaque, so that overlayfs hides its contents in lower layers.
pub fn is_opaque(dir: &OwnedFd) -> Result<bool, Errno> {
    let path = format!("/proc/self/fd/{}", dir.as_raw_fd());
    let found = read_value(|buffer| rustix::fs::getxattr(path.as_str(), opaque_xattr(), buffer))?;
    Ok(found.as_deref() == Some(b"y"))
}
