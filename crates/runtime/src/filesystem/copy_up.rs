//! Fills a tmpfs with the files that it is about to cover (the mount option `tmpcopyup`).

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, OFlags, fstat, mknodat, openat, readlinkat};

use crate::descriptors::path_of;

/// Copies the entries of the untrusted directory `source`, with their modes and owners. No other process may have
/// access to `destination`. `PATH_MAX` limits the depth.
pub fn copy_contents(source: &OwnedFd, destination: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path_of(source))? {
        let name = entry?.file_name();
        let node = openat(source, name.as_os_str(), OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        copy(&node, &destination.join(name))?;
    }
    Ok(())
}

fn copy(node: &OwnedFd, destination: &Path) -> io::Result<()> {
    let status = fstat(node)?;
    let kind = FileType::from_raw_mode(status.st_mode);
    match kind {
        FileType::Directory => {
            fs::create_dir(destination)?;
            copy_contents(node, destination)?;
        }
        FileType::RegularFile => {
            io::copy(&mut File::open(path_of(node))?, &mut File::create_new(destination)?)?;
        }
        FileType::Symlink => symlink(OsStr::from_bytes(readlinkat(node, "", Vec::new())?.as_bytes()), destination)?,
        _ => mknodat(CWD, destination, kind, Mode::empty(), status.st_rdev)?,
    }

    // Changing the owner clears the setuid bit, so it comes first.
    lchown(destination, Some(status.st_uid), Some(status.st_gid))?;
    if kind != FileType::Symlink {
        fs::set_permissions(destination, Permissions::from_mode(status.st_mode & 0o7777))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt;

    use super::*;

    #[test]
    fn symlinks_and_fifos_are_copied_without_being_opened() {
        let source = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        fs::create_dir(source.path().join("dir")).unwrap();
        fs::write(source.path().join("dir/file"), "text").unwrap();
        symlink("/nonexistent", source.path().join("link")).unwrap();
        mknodat(CWD, source.path().join("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();

        copy_contents(&File::open(source.path()).unwrap().into(), copy.path()).unwrap();

        assert_eq!(fs::read_to_string(copy.path().join("dir/file")).unwrap(), "text");
        assert_eq!(fs::read_link(copy.path().join("link")).unwrap(), Path::new("/nonexistent"));
        assert!(fs::metadata(copy.path().join("fifo")).unwrap().file_type().is_fifo());
    }
}
