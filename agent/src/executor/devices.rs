//! Looks up the host devices that a container uses, and the major and minor numbers of the block devices in its I/O
//! limits.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use model::{ContainerSpec, Setting};

use crate::bundle::{DeviceNumbers, HostDevice, limited_devices};
use crate::{Error, Result};

/// The entries of `/dev` that are never copied from the host, because a container has separate filesystems or nodes for
/// them.
const EXCLUDED_ENTRIES: [&str; 8] = ["pts", "shm", "fd", "mqueue", "console", "ptmx", "hugepages", "core"];
/// The maximum number of devices to collect from directories, far above any legitimate use.
const MAX_DEVICES: usize = 10_000;

/// Returns the devices in the spec. A privileged container also gets every host device whose path the spec does not
/// already use.
pub fn devices(spec: &ContainerSpec) -> Result<Vec<HostDevice>> {
    let mut found = spec_devices(spec)?;
    if spec.privileged {
        for device in all_host_devices() {
            if !found.iter().any(|own| own.target == device.target) {
                found.push(device);
            }
        }
    }
    Ok(found)
}

/// Returns the devices that the spec lists explicitly.
fn spec_devices(spec: &ContainerSpec) -> Result<Vec<HostDevice>> {
    let mut found = Vec::new();
    for device in &spec.devices {
        let invalid = |reason: String| Error::Spec { key: Setting::Device, value: device.source.clone(), reason };
        if device.permissions.is_empty() || !device.permissions.bytes().all(|b| matches!(b, b'r' | b'w' | b'm')) {
            return Err(invalid(format!("permissions {:?} must be a combination of r, w and m", device.permissions)));
        }
        let before = found.len();
        let source = Path::new(&device.source);
        collect(source, Path::new(&device.target), &device.permissions, &mut found)
            .map_err(|error| invalid(error.to_string()))?;
        if found.len() == before {
            return Err(invalid("the path is not a device or a directory that contains devices".into()));
        }
    }
    Ok(found)
}

/// Adds the device at `source` to `found`, or all devices below it if it is a directory.
fn collect(source: &Path, target: &Path, access: &str, found: &mut Vec<HostDevice>) -> std::io::Result<()> {
    let metadata = fs::metadata(source)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            if found.len() >= MAX_DEVICES {
                return Err(std::io::Error::other("the directory contains too many devices"));
            }
            // Skip symlinks, and ignore nested entries that cannot be read.
            if !entry.file_type()?.is_symlink() {
                let _ = collect(&entry.path(), &target.join(entry.file_name()), access, found);
            }
        }
        return Ok(());
    }

    found.extend(host_device(source, target, &metadata, access));
    Ok(())
}

/// Builds a [`HostDevice`] from file metadata. Returns `None` if the file is not a device.
pub(super) fn host_device(source: &Path, target: &Path, metadata: &fs::Metadata, access: &str) -> Option<HostDevice> {
    let kind = metadata.mode() & libc::S_IFMT;
    matches!(kind, libc::S_IFCHR | libc::S_IFBLK).then(|| HostDevice {
        source: source.to_string_lossy().into_owned(),
        target: target.to_string_lossy().into_owned(),
        block: kind == libc::S_IFBLK,
        major: i64::from(rustix::fs::major(metadata.rdev())),
        minor: i64::from(rustix::fs::minor(metadata.rdev())),
        mode: metadata.mode(),
        uid: metadata.uid(),
        gid: metadata.gid(),
        access: access.to_owned(),
    })
}

fn all_host_devices() -> Vec<HostDevice> {
    let mut found = Vec::new();
    let entries = fs::read_dir("/dev").into_iter().flatten().flatten();
    for entry in entries.filter(|entry| !EXCLUDED_ENTRIES.iter().any(|own| entry.file_name() == *own)) {
        if entry.file_type().is_ok_and(|kind| !kind.is_symlink()) {
            // Ignore devices that disappear during the scan.
            let _ = collect(&entry.path(), &entry.path(), "rwm", &mut found);
        }
    }
    found
}

/// Returns the major and minor numbers of the block devices that have I/O limits.
pub fn block_devices(spec: &ContainerSpec) -> Result<DeviceNumbers> {
    let number = |path: &str| {
        let invalid = |reason: String| Error::Spec { key: Setting::BlockDevice, value: path.to_owned(), reason };
        let metadata = fs::metadata(path).map_err(|error| invalid(error.to_string()))?;
        if metadata.mode() & libc::S_IFMT != libc::S_IFBLK {
            return Err(invalid("the path is not a block device".into()));
        }
        let numbers = (rustix::fs::major(metadata.rdev()).into(), rustix::fs::minor(metadata.rdev()).into());
        Ok((path.to_owned(), numbers))
    };
    limited_devices(&spec.resources.limits.block_io).map(number).collect()
}

/// Returns whether the spec refers to any host device.
pub fn uses_host_devices(spec: &ContainerSpec) -> bool {
    let limited = limited_devices(&spec.resources.limits.block_io).next().is_some();
    limited || !spec.devices.is_empty() || !spec.device_requests.is_empty()
}

/// Checks that the spec's devices exist before the container is created. Blocks.
pub fn check(spec: &ContainerSpec) -> Result<()> {
    if let Some(device) = spec.devices.iter().find(|device| !device.target.starts_with('/')) {
        let reason = "the path in the container must be absolute".into();
        return Err(Error::Spec { key: Setting::Device, value: device.target.clone(), reason });
    }
    spec_devices(spec)?;
    block_devices(spec).map(drop)
}

#[cfg(test)]
mod tests {
    use model::Device;

    use super::*;

    fn spec(source: &str, target: &str, permissions: &str) -> ContainerSpec {
        let device = Device { source: source.into(), target: target.into(), permissions: permissions.into() };
        ContainerSpec { devices: vec![device], ..ContainerSpec::default() }
    }

    #[test]
    fn devices_are_found_by_path_and_by_directory() {
        let null = &devices(&spec("/dev/null", "/dev/nothing", "rw")).unwrap()[0];
        assert_eq!((null.major, null.minor, null.target.as_str(), null.access.as_str()), (1, 3, "/dev/nothing", "rw"));
        let dir = tempfile::tempdir().unwrap();
        let make = |name: &str, minor| {
            let mode = rustix::fs::Mode::from_raw_mode(0o660);
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            rustix::fs::mknodat(
                rustix::fs::CWD,
                path,
                rustix::fs::FileType::CharacterDevice,
                mode,
                rustix::fs::makedev(1, minor),
            )
            .unwrap();
        };

        make("a", 3);
        make("deeper/b", 5);
        std::fs::write(dir.path().join("file"), "").unwrap();
        let mut found = devices(&spec(dir.path().to_str().unwrap(), "/dev/group", "r")).unwrap();
        found.sort_by_key(|device| device.minor);

        let targets: Vec<_> = found.iter().map(|device| device.target.as_str()).collect();
        assert_eq!(targets, ["/dev/group/a", "/dev/group/deeper/b"]);
        let all = devices(&ContainerSpec { privileged: true, ..ContainerSpec::default() }).unwrap();
        assert!(all.iter().any(|device| device.target == "/dev/kmsg"));
        assert!(!all.iter().any(|d| d.target == "/dev/ptmx"));
    }

    #[test]
    fn invalid_devices_are_rejected() {
        for (source, target, permissions) in [
            ("/etc/passwd", "/dev/x", "r"),
            ("/nonexistent", "/dev/x", "r"),
            ("/dev/null", "/dev/x", "z"),
            ("/dev/null", "x", "r"),
        ] {
            assert!(check(&spec(source, target, permissions)).is_err(), "{source}");
        }
        let mut throttled = ContainerSpec::default();
        throttled.resources.limits.block_io.read_bps = vec![model::DeviceRate { path: "/dev/null".into(), rate: 1 }];
        assert!(check(&throttled).unwrap_err().to_string().contains("not a block device"));
    }
}
