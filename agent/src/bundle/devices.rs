//! Device nodes and device cgroup rules.

use model::cgroup::STANDARD_DEVICES;
use model::{ContainerSpec, DeviceCgroupRule};
use oci_spec::runtime::{
    LinuxDevice, LinuxDeviceBuilder, LinuxDeviceCgroup, LinuxDeviceCgroupBuilder, LinuxDeviceType,
};

use crate::Result;

/// A host device to expose in a container, as looked up by the executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostDevice {
    /// The path on the host.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// `true` for a block device, `false` for a character device.
    pub block: bool,
    /// The major device number.
    pub major: i64,
    /// The minor device number.
    pub minor: i64,
    /// The file mode of the device node.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// The cgroup permissions: any combination of `r`, `w` and `m`.
    pub access: String,
}

fn kind(device: &HostDevice) -> LinuxDeviceType {
    if device.block { LinuxDeviceType::B } else { LinuxDeviceType::C }
}

/// Returns the device nodes to create. The runtime creates the standard nodes itself.
pub fn nodes(devices: &[HostDevice]) -> Result<Vec<LinuxDevice>> {
    let node = |device: &HostDevice| {
        Ok(LinuxDeviceBuilder::default()
            .path(&device.target)
            .typ(kind(device))
            .major(device.major)
            .minor(device.minor)
            .file_mode(device.mode & 0o777)
            .uid(device.uid)
            .gid(device.gid)
            .build()?)
    };
    devices.iter().map(node).collect()
}

/// Builds the device cgroup rules.
///
/// The rules deny everything, then allow mknod for any device, and allow access to the standard devices and to
/// `devices`. The spec's `device_cgroup_rules` are appended last. A privileged container may access all devices.
pub fn cgroup_rules(spec: &ContainerSpec, devices: &[HostDevice]) -> Result<Vec<LinuxDeviceCgroup>> {
    if spec.privileged {
        return Ok(vec![rule(true, LinuxDeviceType::A, None, None, "rwm")?]);
    }

    let mut rules = vec![
        rule(false, LinuxDeviceType::A, None, None, "rwm")?,
        rule(true, LinuxDeviceType::C, None, None, "m")?,
        rule(true, LinuxDeviceType::B, None, None, "m")?,
    ];

    for (major, minor) in STANDARD_DEVICES {
        rules.push(rule(true, LinuxDeviceType::C, Some(major), minor, "rwm")?);
    }

    for device in devices {
        rules.push(rule(true, kind(device), Some(device.major), Some(device.minor), &device.access)?);
    }

    for text in &spec.device_cgroup_rules {
        let DeviceCgroupRule { kind, major, minor, access } = DeviceCgroupRule::parse(text)?;
        let kind = match kind {
            "a" => LinuxDeviceType::A,
            "b" => LinuxDeviceType::B,
            _ => LinuxDeviceType::C,
        };
        rules.push(rule(true, kind, major, minor, access)?);
    }
    Ok(rules)
}

fn rule(
    allow: bool,
    kind: LinuxDeviceType,
    major: Option<i64>,
    minor: Option<i64>,
    access: &str,
) -> Result<LinuxDeviceCgroup> {
    let mut builder = LinuxDeviceCgroupBuilder::default().allow(allow).typ(kind).access(access);
    if let Some(major) = major {
        builder = builder.major(major);
    }
    if let Some(minor) = minor {
        builder = builder.minor(minor);
    }
    Ok(builder.build()?)
}
