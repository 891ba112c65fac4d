//! Reads a file's extended attributes (xattrs), and recognizes those that belong to the host or to overlayfs.

use std::os::fd::{AsRawFd, OwnedFd};

use rustix::io::Errno;

/// The Linux limit on the size of an xattr value or name list, in bytes.
const VALUE_LIMIT: usize = 64 << 10;

/// The xattr that marks a directory as opaque: overlayfs then hides its contents in lower layers.
pub const OPAQUE_XATTR: &str = "trusted.overlay.opaque";

/// Returns whether overlayfs interprets an xattr. Such xattrs can redirect lookups and forge whiteouts.
pub fn is_overlay(name: &[u8]) -> bool {
    name.starts_with(b"trusted.overlay.") || name.starts_with(b"user.overlay.")
}

/// Returns whether an xattr belongs to the file itself, rather than to the host (labels, signatures) or to overlayfs.
pub fn belongs_to_file(name: &[u8]) -> bool {
    let starts = |prefix: &[u8]| name.starts_with(prefix);
    name == b"security.capability"
        || starts(b"system.posix_acl_")
        || ((starts(b"user.") || starts(b"trusted.")) && !is_overlay(name))
}

/// An xattr's name and value.
type Attribute = (Vec<u8>, Vec<u8>);

/// Reads the wanted xattrs of a file opened with `O_PATH`, sorted by name.
pub fn read(node: &OwnedFd, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<Attribute>, Errno> {
    // xattr calls do not work on an `O_PATH` descriptor, but its link in `/proc` refers to exactly the same file.
    let path = format!("/proc/self/fd/{}", node.as_raw_fd());
    read_with(
        |buffer| rustix::fs::listxattr(path.as_str(), buffer),
        |name, buffer| rustix::fs::getxattr(path.as_str(), name, buffer),
        is_wanted,
    )
}

/// Like [`read`], with the given variants of listxattr(2) and getxattr(2).
pub fn read_with(
    list: impl Fn(&mut [u8]) -> Result<usize, Errno>,
    get: impl Fn(&[u8], &mut [u8]) -> Result<usize, Errno>,
    is_wanted: fn(&[u8]) -> bool,
) -> Result<Vec<Attribute>, Errno> {
    let names = read_value(list)?.unwrap_or_default();
    let mut names: Vec<&[u8]> = names.split(|&b| b == 0).filter(|name| !name.is_empty() && is_wanted(name)).collect();
    names.sort_unstable();

    let mut found = Vec::with_capacity(names.len());
    for name in names {
        // The xattr may have been removed since it was listed.
        if let Some(value) = read_value(|buffer| get(name, buffer))? {
            found.push((name.to_vec(), value));
        }
    }
    Ok(found)
}

/// Returns whether a directory is opaque, so that overlayfs hides its contents in lower layers.
pub fn is_opaque(dir: &OwnedFd) -> Result<bool, Errno> {
    let path = format!("/proc/self/fd/{}", dir.as_raw_fd());
    let found = read_value(|buffer| rustix::fs::getxattr(path.as_str(), OPAQUE_XATTR, buffer))?;
    Ok(found.as_deref() == Some(b"y"))
}

/// Reads an xattr value or name list. Returns `None` if it does not exist or the filesystem does not support xattrs.
fn read_value(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Option<Vec<u8>>, Errno> {
    for size in [512, VALUE_LIMIT] {
        let mut buffer = vec![0; size];
        match read(&mut buffer) {
            Ok(length) => {
                buffer.truncate(length);
                return Ok(Some(buffer));
            }
            Err(Errno::RANGE) => {}
            Err(Errno::NOTSUP | Errno::NODATA) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Err(Errno::RANGE)
}
