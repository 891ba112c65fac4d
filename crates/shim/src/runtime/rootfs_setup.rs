//! The steps that complete a container's file system after libcontainer has made its mounts, in runc's order.
//!
//! libcontainer creates no working directory, and makes a mount read-only before anything can be created in it. The
//! shim removes these steps from libcontainer's configuration, and the init process performs them after pivot_root(2).

use std::path::Path;

use model::shim::ShimSpec;
use serde_json::{Value, json};

use super::devices::Devices;
use super::nested_mounts::NestedMounts;
use super::sysctls::Sysctls;
use crate::config::{ConfigView, MountView};
use crate::error::{Result, ShimError};
use crate::rootfs::{Rootfs, is_within};
use crate::userns::{UNCHANGED, set_attributes};

/// The superblock flags that libcontainer parses but does not apply.
const SUPERBLOCK_FLAGS: [&str; 3] = ["sync", "dirsync", "mand"];
const READ_ONLY: libc::mount_attr = libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, ..UNCHANGED };

/// The remaining work on a container's file system. All paths are resolved.
pub struct RootfsSetup {
    nested: NestedMounts,
    devices: Devices,
    sysctls: Sysctls,
    /// The working directory to create if it is missing.
    cwd: Option<String>,
    /// The mount points whose attributes are set last.
    attributes: Vec<(String, libc::mount_attr)>,
}

impl RootfsSetup {
    /// Moves the work out of `config`. `view` is the same configuration with resolved mounts, which `rootfs` has as
    /// planned mounts.
    ///
    /// # Errors
    /// Fails if the working directory or the path of a device cannot be resolved.
    pub fn take(config: &mut Value, view: &ConfigView, rootfs: &Rootfs, spec: &ShimSpec) -> Result<Self> {
        let cwd = spec.create_cwd.then(|| rootfs.resolve(view.cwd())).transpose();
        let cwd = cwd.map_err(|source| ShimError::WorkingDirectory { path: view.cwd().to_owned(), source })?;
        let mut attributes = take_tmpfs_attributes(config, view.mounts());
        if std::mem::replace(&mut config["root"]["readonly"], json!(false)) == true {
            attributes.push(("/".into(), READ_ONLY));
        }

        Ok(Self {
            nested: NestedMounts::stage(config, view.mounts(), spec),
            devices: Devices::take(config, view.mounts(), rootfs)?,
            sysctls: Sysctls::take(config),
            cwd,
            attributes,
        })
    }

    /// Performs the work. Runs in the container's init process, which must still have all its capabilities.
    ///
    /// # Errors
    /// Returns an error that names the path or sysctl that failed.
    pub fn apply(&self) -> Result<()> {
        let root = Rootfs::open(Path::new("/"))?;
        self.nested.attach(&root)?;
        self.devices.create(&root)?;
        self.sysctls.apply(&root)?;
        self.cwd.iter().try_for_each(|cwd| root.create_working_directory(cwd))?;
        self.attributes.iter().try_for_each(|(path, attributes)| {
            let mount = root.open_resolved(path).map_err(ShimError::io("open", path))?;
            set_attributes(&mount, 0, *attributes).map_err(ShimError::io("set mount options on", path))
        })
    }
}

/// Removes `ro` from the tmpfs mounts of `config`, and returns it with their propagation, which libcontainer ignores.
fn take_tmpfs_attributes(config: &mut Value, mounts: &[MountView]) -> Vec<(String, libc::mount_attr)> {
    let mut deferred = Vec::new();
    let entries = config.get_mut("mounts").and_then(Value::as_array_mut).into_iter().flatten();
    for (index, (entry, mount)) in entries.zip(mounts).enumerate() {
        let is_covered = || mounts[index + 1..].iter().any(|later| is_within(&mount.destination, &later.destination));
        let options = entry.get_mut("options").and_then(Value::as_array_mut);
        let Some(options) = options.filter(|_| mount.is_of_type("tmpfs") && !is_covered()) else { continue };
        options.retain(|option| option != "ro");
        for option in options {
            // libcontainer passes an option with a value to fsconfig(2), which ignores the value of these flags.
            if let Some(flag) = SUPERBLOCK_FLAGS.into_iter().find(|flag| option.as_str() == Some(*flag)) {
                *option = json!(format!("{flag}=1"));
            }
        }

        let mut attributes = if mount.has_option("ro") { READ_ONLY } else { UNCHANGED };
        for (name, propagation) in [("shared", libc::MS_SHARED), ("unbindable", libc::MS_UNBINDABLE)] {
            if mount.has_option(name) || mount.has_option(&format!("r{name}")) {
                attributes.propagation = propagation;
            }
        }

        if attributes.attr_set != 0 || attributes.propagation != 0 {
            deferred.push((mount.destination.clone(), attributes));
        }
    }
    deferred
}
