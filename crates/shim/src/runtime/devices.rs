//! The device nodes that libcontainer cannot create as runc does.
//!
//! libcontainer rejects a node outside `/dev`, fails if a mount already provides the node, and makes the parent
//! directories of a node writable by everyone.

use std::io;
use std::path::Path;

use oci_spec::runtime::{LinuxDevice, LinuxDeviceType};
use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, RenameFlags, Uid, chownat, makedev, mknodat, renameat_with};
use rustix::io::Errno;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::MountView;
use crate::error::{Result, ShimError};
use crate::rootfs::{Rootfs, is_within};

/// The nodes that libcontainer creates in every container.
pub const DEFAULT_DEVICES: [&str; 6] =
    ["/dev/null", "/dev/zero", "/dev/full", "/dev/tty", "/dev/random", "/dev/urandom"];

/// The device nodes and directories that the init process creates or corrects.
pub struct Devices {
    /// The nodes to create, each with its resolved path.
    nodes: Vec<(String, LinuxDevice)>,
    /// The directories that libcontainer creates in the container's private `/dev`.
    directories: Vec<String>,
}

impl Devices {
    /// Removes the devices from `config` that are outside `/dev` or inside one of the other `mounts`. The rest stay
    /// with libcontainer, so that hooks find them.
    ///
    /// # Errors
    /// Fails if the path of a device cannot be resolved.
    pub fn take(config: &mut Value, mounts: &[MountView], rootfs: &Rootfs) -> Result<Self> {
        let mut nodes = Vec::new();
        let mut directories = Vec::new();
        let Some(entries) = config.pointer_mut("/linux/devices").and_then(Value::as_array_mut) else {
            return Ok(Self { nodes, directories });
        };

        for mut entry in std::mem::take(entries) {
            // libcontainer reports a malformed entry.
            if let Ok(device) = LinuxDevice::deserialize(&entry) {
                let path = rootfs.resolve(&device.path().to_string_lossy());
                let path = path.map_err(ShimError::io("create device", device.path()))?;
                let covers = |mount: &MountView| mount.destination != "/dev" && is_within(&path, &mount.destination);
                if !is_within(&path, "/dev") || mounts.iter().any(covers) {
                    nodes.push((path, device));
                    continue;
                }
                let parents = Path::new(&path).ancestors().skip(1).filter_map(Path::to_str);
                directories.extend(parents.take_while(|parent| parent.starts_with("/dev/")).map(str::to_owned));
                entry["path"] = json!(path);
            }
            entries.push(entry);
        }

        directories.sort_unstable();
        directories.dedup();
        Ok(Self { nodes, directories })
    }

    /// Creates the nodes that do not exist yet, and corrects the mode of the directories.
    ///
    /// # Errors
    /// Fails if a path now contains a symlink, or is on a read-only mount.
    pub fn create(&self, root: &Rootfs) -> Result<()> {
        // libcontainer misnames the conventional symlink to /proc/kcore, which it creates only if that file exists.
        if std::fs::read_link("/dev/kcore").is_ok_and(|target| target == Path::new("/proc/kcore")) {
            let _ = renameat_with(CWD, "/dev/kcore", CWD, "/dev/core", RenameFlags::NOREPLACE);
        }

        for path in &self.directories {
            let directory = root.open_resolved(path).map_err(ShimError::io("open", path))?;
            rustix::fs::chmodat(&directory, ".", Mode::from_raw_mode(0o755), AtFlags::empty())
                .map_err(ShimError::io("set the mode of", path))?;
        }

        let create = |(path, device): &(String, LinuxDevice)| {
            create_node(root, path, device).map_err(ShimError::io("create device", path))
        };
        self.nodes.iter().try_for_each(create)
    }
}

fn create_node(root: &Rootfs, path: &str, device: &LinuxDevice) -> io::Result<()> {
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let parent = root.create(parent, true)?;
    let kind = match device.typ() {
        LinuxDeviceType::B => FileType::BlockDevice,
        LinuxDeviceType::P => FileType::Fifo,
        LinuxDeviceType::A | LinuxDeviceType::C | LinuxDeviceType::U => FileType::CharacterDevice,
    };

    let number = |value: i64| u32::try_from(value).map_err(|_| Errno::INVAL);
    let numbers = makedev(number(device.major())?, number(device.minor())?);
    let mode = Mode::from_raw_mode(device.file_mode().unwrap_or(0o666) & 0o777);

    // A later chmod(2) could follow a symlink that has replaced the node.
    let umask = rustix::process::umask(Mode::empty());
    let created = mknodat(&parent, name, kind, mode, numbers);
    rustix::process::umask(umask);
    if created == Err(Errno::EXIST) {
        return Ok(());
    }

    created?;
    let uid = device.uid().map(Uid::from_raw);
    let gid = device.gid().map(Gid::from_raw);
    Ok(chownat(&parent, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?)
}
