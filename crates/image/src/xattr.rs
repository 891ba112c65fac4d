//! Reads the extended attributes (xattrs) of a file that is opened with `O_PATH`.

use std::os::fd::{AsRawFd, OwnedFd};

use image_io::xattr::{Attribute, read_value};
pub use image_io::xattr::{belongs_to_file, is_on_fuse, is_overlay, read_with};
use rustix::io::Errno;

/// The xattr that marks a directory as opaque: overlayfs then hides its contents in lower layers.
pub const OPAQUE_XATTR: &str = "trusted.overlay.opaque";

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
    let found = read_value(|buffer| rustix::fs::getxattr(path.as_str(), OPAQUE_XATTR, buffer))?;
    Ok(found.as_deref() == Some(b"y"))
}
