//! Creates device nodes and the symlinks in `/dev`. An entry that exists already, such as a mount, is kept.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use oci_spec::runtime::{LinuxDevice, LinuxDeviceType};
use rustix::fs::{
    AtFlags, Dev, FileType, Gid, Mode, OFlags, ResolveFlags, Uid, chownat, fstat, major, makedev, minor, mknodat,
    openat2, unlinkat,
};
use rustix::io::Errno;
use rustix::process::umask;

use crate::error::{Error, Result};
use crate::file_kind::is_device;
use crate::mount::tree;
use crate::rootfs::{Rootfs, create_symlink};

/// The character devices of every container (OCI runtime spec, "Default Devices").
const STANDARD_DEVICES: [(&str, u32, u32); 6] = [
    ("/dev/null", 1, 3),
    ("/dev/zero", 1, 5),
    ("/dev/full", 1, 7),
    ("/dev/random", 1, 8),
    ("/dev/urandom", 1, 9),
    ("/dev/tty", 5, 0),
];
const STANDARD_SYMLINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

struct Node<'a> {
    /// The resolved path in the container.
    path: &'a str,
    kind: FileType,
    numbers: Dev,
    mode: u32,
    uid: Option<Uid>,
    gid: Option<Gid>,
}

/// Creates `device` at the resolved `path`.
pub fn create(root: &Rootfs, path: &str, device: &LinuxDevice) -> io::Result<()> {
    let number = |value: i64| u32::try_from(value).map_err(|_| Errno::INVAL);
    let node = Node {
        path,
        kind: match device.typ() {
            LinuxDeviceType::B => FileType::BlockDevice,
            LinuxDeviceType::C | LinuxDeviceType::U => FileType::CharacterDevice,
            LinuxDeviceType::P => FileType::Fifo,
            LinuxDeviceType::A => return Err(io::Error::other("its type must be b, c, u or p")),
        },
        numbers: makedev(number(device.major())?, number(device.minor())?),
        mode: device.file_mode().unwrap_or(0o666) & 0o777,
        uid: device.uid().map(Uid::from_raw_unchecked),
        gid: device.gid().map(Gid::from_raw_unchecked),
    };

    let (parent, _) = path.rsplit_once('/').unwrap_or_default();
    node.create(root, &root.create(parent, true)?)
}

/// Creates the devices and symlinks that every container has.
pub fn create_standard(root: &Rootfs) -> Result<()> {
    let dev = root.create("/dev", true).map_err(Error::io("create", "/dev"))?;
    for (path, major, minor) in STANDARD_DEVICES {
        let node = Node {
            path,
            kind: FileType::CharacterDevice,
            numbers: makedev(major, minor),
            mode: 0o666,
            uid: None,
            gid: None,
        };
        node.create(root, &dev).map_err(Error::io("create device", path))?;
    }

    // Without a mount on /dev, the image may have its own.
    let _ = unlinkat(&dev, "ptmx", AtFlags::empty());
    let core = Path::new("/proc/kcore").exists().then_some(("core", "/proc/kcore"));
    for (name, target) in STANDARD_SYMLINKS.into_iter().chain(core) {
        create_symlink(&dev, name, target).map_err(Error::io("create the symlink in /dev to", target))?;
    }
    Ok(())
}

impl Node<'_> {
    fn create(&self, root: &Rootfs, parent: &OwnedFd) -> io::Result<()> {
        let (_, name) = self.path.rsplit_once('/').unwrap_or_default();

        // A later chmod(2) could follow a symlink that has replaced the node.
        let before = umask(Mode::empty());
        let created = mknodat(parent, name, self.kind, Mode::from_raw_mode(self.mode), self.numbers);
        umask(before);

        match created {
            Ok(()) if self.uid.is_none() && self.gid.is_none() => Ok(()),
            Ok(()) => Ok(chownat(parent, name, self.uid, self.gid, AtFlags::SYMLINK_NOFOLLOW)?),
            Err(Errno::EXIST) if !is_old_mount_point(parent, name) => Ok(()),
            // A user namespace cannot create devices.
            Err(Errno::PERM) => self.bind_from_host(root).map(drop),
            // An image can contain such a file too. Its root user must not change the mode of the host's node.
            Err(Errno::EXIST) => self.bind_from_host(root).and_then(tree::make_read_only),
            Err(errno) => Err(errno.into()),
        }
    }

    fn bind_from_host(&self, root: &Rootfs) -> io::Result<OwnedFd> {
        let class = if self.kind == FileType::BlockDevice { "block" } else { "char" };
        let by_number = format!("/dev/{class}/{}:{}", major(self.numbers), minor(self.numbers));
        let source = [PathBuf::from(self.path), PathBuf::from(by_number)]
            .into_iter()
            .filter_map(|path| tree::clone_path(&path, false).ok())
            .find(|source| is_device(source, self.kind, self.numbers))
            .ok_or_else(|| {
                io::Error::other("it cannot be created here, and the host has no such device at this path")
            })?;

        tree::attach(&source, &root.create(self.path, false)?)?;
        Ok(source)
    }
}

/// Returns whether `name` is an empty file without a mount, as an earlier run in a user namespace leaves it.
fn is_old_mount_point(parent: &OwnedFd, name: &str) -> bool {
    let rules = ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS;
    let status = openat2(parent, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), rules).and_then(fstat);
    status.is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::RegularFile && status.st_size == 0)
}
