//! Finds out whether a daemon in a user namespace can use overlayfs, before it fails on every image.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::XattrFlags;
use rustix::io::Errno;
use rustix::mount::{FsOpenFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsopen};
use volume::layout::remove_tree;

use crate::{Error, Result};

/// The first kernel that has `userxattr`. Some distributions have added it to older ones.
const MIN_KERNEL: (u32, u32) = (5, 11);

/// Checks that containers' layers can be stored in `data_dir`, which the caller has locked.
///
/// # Errors
/// Fails with a remedy if the kernel refuses. It ignores a full or failing disk, because the daemon must still start.
pub fn check_overlay(data_dir: &Path, kernel: (u32, u32)) -> Result<()> {
    let dir = data_dir.join("overlay-probe");
    // A killed daemon may have left the directory, and overlayfs would refuse to use it again.
    if remove_tree(&dir).is_err() {
        return Ok(());
    }

    let failure = probe(&dir).err();
    let _ = remove_tree(&dir);

    match failure.and_then(|error| explain(Errno::from_io_error(&error)?, kernel)) {
        Some(reason) => Err(Error::io("store containers in", data_dir)(io::Error::other(reason))),
        None => Ok(()),
    }
}

/// Creates an overlay without mounting it anywhere, so that it cannot outlive the process.
fn probe(dir: &Path) -> io::Result<()> {
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fs::create_dir(dir)?;
    let parent = File::open(dir)?;

    // Without xattrs, overlayfs would mount, but fail to replace directories.
    rustix::fs::fsetxattr(&parent, sys::overlay::opaque_xattr(), b"y", XattrFlags::empty())?;

    for name in ["lowerdir", "upperdir", "workdir"] {
        fs::create_dir(dir.join(name))?;
        fsconfig_set_string(&context, name, format!("/proc/self/fd/{}/{name}", parent.as_raw_fd()))?;
    }

    // Closing an overlay that is not volatile would flush the whole disk.
    for option in sys::overlay::mount_options().split(',').chain(["volatile"]) {
        match option.split_once('=') {
            Some((key, value)) => fsconfig_set_string(&context, key, value)?,
            None => fsconfig_set_flag(&context, option)?,
        }
    }
    Ok(fsconfig_create(&context)?)
}

fn explain(errno: Errno, kernel: (u32, u32)) -> Option<&'static str> {
    Some(match errno {
        Errno::PERM | Errno::INVAL if kernel < MIN_KERNEL => {
            "overlayfs in a user namespace needs Linux 5.11; upgrade the kernel, or run Orca as the host's root"
        }
        Errno::NODEV => "the kernel has no overlayfs; run `sudo modprobe overlay` on the host",
        Errno::INVAL | Errno::NOTSUP => {
            "overlayfs cannot use this file system, as with NFS, eCryptfs or another overlay; set data-root in \
             daemon.json to a directory on ext4, XFS or Btrfs"
        }
        Errno::PERM | Errno::ACCESS => {
            "the host does not permit an overlay there; look for a denial by AppArmor or SELinux in `sudo dmesg`, or \
             set data-root in daemon.json to a directory on ext4, XFS or Btrfs"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_get_a_remedy_and_a_full_disk_is_tolerated() {
        assert!(explain(Errno::PERM, (5, 10)).unwrap().contains("Linux 5.11"));
        assert!(explain(Errno::INVAL, (5, 11)).unwrap().contains("data-root"));
        assert_eq!(explain(Errno::NOSPC, (5, 10)), None);
    }

    #[test]
    fn interrupted_probe_is_cleaned_up() {
        let data = tempfile::tempdir().unwrap();
        probe(&data.path().join("overlay-probe")).unwrap();

        check_overlay(data.path(), MIN_KERNEL).unwrap();
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
    }

    #[test]
    fn file_system_without_xattrs_is_refused() {
        let data = tempfile::tempdir().unwrap();
        rustix::mount::mount("ramfs", data.path(), "ramfs", rustix::mount::MountFlags::empty(), c"").unwrap();
        let checked = check_overlay(data.path(), MIN_KERNEL);
        rustix::mount::unmount(data.path(), rustix::mount::UnmountFlags::DETACH).unwrap();

        assert!(checked.unwrap_err().to_string().contains("cannot use this file system"));
    }
}
