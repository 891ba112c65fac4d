//! Reads a file's extended attributes (xattrs), and recognizes those that belong to the host or to overlayfs.

use std::os::fd::AsFd;

use rustix::io::Errno;

/// The Linux limit on the size of an xattr value or name list, in bytes.
const VALUE_LIMIT: usize = 64 << 10;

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

/// Returns whether `file` is on a FUSE file system. Some, such as rclone's, report that they lack xattrs with `EIO`.
pub fn is_on_fuse(file: impl AsFd) -> bool {
    // `FUSE_SUPER_MAGIC`, whose type depends on the platform.
    rustix::fs::fstatfs(file).is_ok_and(|it| it.f_type == 0x6573_5546)
}

/// An xattr's name and value.
pub type Attribute = (Vec<u8>, Vec<u8>);

/// Reads the wanted xattrs, sorted by name, with the given variants of listxattr(2) and getxattr(2).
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

/// Reads an xattr value or name list. Returns `None` if it does not exist or the filesystem does not support xattrs.
pub fn read_value(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Option<Vec<u8>>, Errno> {
    for size in [512, VALUE_LIMIT] {
        let mut buffer = vec![0; size];
        match read(&mut buffer) {
            Ok(length) => {
                buffer.truncate(length);
                return Ok(Some(buffer));
            }
            Err(Errno::RANGE) => {}
            // `EOVERFLOW` stands for capabilities that apply only in an unrelated user namespace.
            Err(Errno::NOTSUP | Errno::NODATA | Errno::OVERFLOW) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Err(Errno::RANGE)
}
