//! Protects directories and files from other users of the host.
//!
//! Unpacked layers contain setuid programs, and state files contain the environment of containers (moby CVE-2021-41091,
//! containerd CVE-2021-41103). Each function also corrects an existing path whose mode is too permissive.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

const DEFAULT_ACL: &str = "system.posix_acl_default";

/// Creates the directory `path` if it is missing, and sets its mode to exactly `mode`. Also removes its default ACL,
/// which would change the permissions of every file in images and volumes.
///
/// Missing parents get the default mode, because they may also contain unrelated files.
///
/// # Errors
/// Returns the error of mkdir(2) or chmod(2).
pub fn ensure_dir(path: &Path, mode: u32) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    // This fails if there is no ACL, or if the file system supports none.
    let _ = rustix::fs::removexattr(path, DEFAULT_ACL);
    set_mode(path, |_| mode)
}

/// Removes all permissions of group and others from `path`. A missing path is not an error.
///
/// # Errors
/// Returns the error of stat(2) or chmod(2).
pub fn restrict_to_owner(path: &Path) -> io::Result<()> {
    match set_mode(path, |mode| mode & !0o077) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Opens the log file `path` for appending, creating it if necessary. Only its owner can read it.
///
/// # Errors
/// Returns the error of open(2) or chmod(2).
pub fn open_private_log(path: &Path) -> io::Result<File> {
    let file = File::options().create(true).append(true).mode(0o600).open(path)?;
    // An administrator may have linked the log to /dev/null, whose mode must not change.
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(file)
}

fn set_mode(path: &Path, change: impl FnOnce(u32) -> u32) -> io::Result<()> {
    let current = fs::metadata(path)?.permissions().mode() & 0o7777;
    let wanted = change(current);
    if wanted == current { Ok(()) } else { fs::set_permissions(path, Permissions::from_mode(wanted)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn default_acl_of_a_parent_is_not_passed_on() {
        let dir = tempfile::tempdir().unwrap();
        // The version, and entries for the owner, the group and others (acl(5)).
        let acl = [2, 0x7_0001, u32::MAX, 0x5_0004, u32::MAX, 0x20, u32::MAX].map(u32::to_le_bytes).concat();
        rustix::fs::setxattr(dir.path(), DEFAULT_ACL, &acl, rustix::fs::XattrFlags::empty()).unwrap();

        let data = dir.path().join("data");
        ensure_dir(&data, 0o700).unwrap();
        assert_eq!(rustix::fs::getxattr(&data, DEFAULT_ACL, &mut [0; 64]), Err(rustix::io::Errno::NODATA));
    }

    #[test]
    fn new_and_existing_paths_become_private() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("parent/data");
        let log = dir.path().join("log");
        for _ in 0..2 {
            ensure_dir(&data, 0o700).unwrap();
            open_private_log(&log).unwrap();
            assert_eq!((mode(&data), mode(&log)), (0o700, 0o600));
            fs::set_permissions(&data, Permissions::from_mode(0o1777)).unwrap();
            fs::set_permissions(&log, Permissions::from_mode(0o666)).unwrap();
        }

        restrict_to_owner(&log).unwrap();
        assert_eq!(mode(&log), 0o600);
        restrict_to_owner(&dir.path().join("missing")).unwrap();
    }
}
