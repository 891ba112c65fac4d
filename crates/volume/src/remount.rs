//! Changes the flags of a bind mount.

use std::io;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use rustix::fs::StatVfsMountFlags;

const RESTRICTIONS: [(StatVfsMountFlags, MsFlags); 4] = [
    (StatVfsMountFlags::RDONLY, MsFlags::MS_RDONLY),
    (StatVfsMountFlags::NOSUID, MsFlags::MS_NOSUID),
    (StatVfsMountFlags::NODEV, MsFlags::MS_NODEV),
    (StatVfsMountFlags::NOEXEC, MsFlags::MS_NOEXEC),
];

/// Gives the mount at `point` these flags.
///
/// In a user namespace, the restrictions and the atime flags of the host's mounts are locked (mount_namespaces(7)).
/// The mount then keeps them.
pub fn remount(point: &Path, flags: MsFlags) -> io::Result<()> {
    let apply = |flags: MsFlags| {
        mount(None::<&str>, point, None::<&str>, flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND, None::<&str>)
    };
    match apply(flags) {
        Err(Errno::EPERM) => {}
        done => return done.map_err(io::Error::from),
    }

    // A remount without atime flags keeps the current ones.
    let atime = MsFlags::MS_NOATIME | MsFlags::MS_NODIRATIME | MsFlags::MS_RELATIME | MsFlags::MS_STRICTATIME;
    let current = rustix::fs::statvfs(point)?.f_flag;
    let locked = RESTRICTIONS.into_iter().filter(|(reported, _)| current.contains(*reported));
    apply(locked.fold(flags - atime, |all, (_, flag)| all | flag)).map_err(io::Error::from)
}
