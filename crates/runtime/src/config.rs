//! Validates a configuration before any process is created.

use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use oci_spec::runtime::{Linux, Process, Spec};

use crate::error::{Error, Result};
use crate::id_maps::IdMaps;
use crate::mount::{self, Mount};
use crate::namespaces::{CLONE_NEWTIME, Namespaces};
use crate::sysctls::{self, Sysctl};

/// A configuration that the runtime can apply completely.
pub struct Config<'a> {
    pub spec: &'a Spec,
    pub process: &'a Process,
    pub linux: &'a Linux,
    /// The path of the root file system on the host.
    pub root: PathBuf,
    pub is_root_read_only: bool,
    pub root_propagation: MsFlags,
    pub namespaces: Namespaces,
    pub mounts: Vec<Mount<'a>>,
    pub sysctls: Vec<Sysctl<'a>>,
}

impl<'a> Config<'a> {
    /// Validates `spec`, and opens the namespaces that it joins.
    pub fn new(spec: &'a Spec, bundle: &Path) -> Result<Self> {
        if !spec.version().starts_with("1.") {
            return Err(Error::invalid("ociVersion", format!("expected 1.x, but found {:?}", spec.version())));
        }

        let missing = |field| Error::invalid(field, "it is missing");
        let root = spec.root().as_ref().ok_or_else(|| missing("root"))?;
        let process = spec.process().as_ref().ok_or_else(|| missing("process"))?;
        let linux = spec.linux().as_ref().ok_or_else(|| missing("linux"))?;
        check_process(process)?;

        let namespaces = Namespaces::open(linux.namespaces().as_deref().unwrap_or_default())?;
        let config = Self {
            spec,
            process,
            linux,
            root: bundle.join(root.path()),
            is_root_read_only: root.readonly() == Some(true),
            root_propagation: root_propagation(linux)?,
            mounts: Mount::parse_all(spec, bundle),
            sysctls: sysctls::parse(linux, &namespaces)?,
            namespaces,
        };

        config.check_supported()?;
        config.check_namespaces()?;
        config.mounts.iter().try_for_each(|mount| mount.check(config.namespaces.has_user()))?;
        Ok(config)
    }

    /// Returns the mappings of the container's user namespace.
    pub fn id_maps(&self) -> IdMaps<'a> {
        IdMaps {
            uids: self.linux.uid_mappings().as_deref().unwrap_or_default(),
            gids: self.linux.gid_mappings().as_deref().unwrap_or_default(),
        }
    }

    /// Returns the SELinux label of the container's files.
    pub fn mount_label(&self) -> Option<&'a str> {
        self.linux.mount_label().as_deref().filter(|label| !label.is_empty())
    }

    fn check_supported(&self) -> Result<()> {
        let linux = self.linux;
        let features = [
            ("linux.intelRdt", linux.intel_rdt().is_some()),
            ("linux.memoryPolicy", linux.memory_policy().is_some()),
            ("linux.netDevices", linux.net_devices().as_ref().is_some_and(|devices| !devices.is_empty())),
            // Its mounts would stay on the host, and only chroot(2) would confine it.
            ("a container in the host's mount namespace", !self.namespaces.has(CloneFlags::CLONE_NEWNS)),
        ];
        features.into_iter().find(|(_, is_used)| *is_used).map_or(Ok(()), |(name, _)| Err(Error::Unsupported(name)))
    }

    /// Rejects settings that would change the host, or have no effect, because their namespace is missing.
    fn check_namespaces(&self) -> Result<()> {
        let namespaces = &self.namespaces;
        let has_name = self.spec.hostname().iter().chain(self.spec.domainname()).any(|name| !name.is_empty());
        if has_name && !namespaces.has(CloneFlags::CLONE_NEWUTS) {
            return Err(Error::invalid("hostname or domainname", "it needs a UTS namespace"));
        }

        let has_offsets = self.linux.time_offsets().as_ref().is_some_and(|offsets| !offsets.is_empty());
        if has_offsets && !namespaces.creates(CLONE_NEWTIME) {
            return Err(Error::invalid("linux.timeOffsets", "they need a new time namespace"));
        }

        if namespaces.creates_user() && !self.id_maps().is_complete() {
            return Err(Error::invalid("linux.namespaces", "a new user namespace needs uidMappings and gidMappings"));
        }
        if !namespaces.lists_user() && !self.id_maps().is_empty() {
            return Err(Error::invalid("linux.uidMappings", "they need a user namespace"));
        }
        Ok(())
    }
}

/// Validates the settings of an init process or an exec.
pub fn check_process(process: &Process) -> Result<()> {
    // To setresuid(2), this value means "stay root".
    if process.user().uid() == u32::MAX || process.user().gid() == u32::MAX {
        return Err(Error::invalid("process.user", "4294967295 is not an ID"));
    }
    if !process.cwd().is_absolute() {
        return Err(Error::invalid("process.cwd", "it must be an absolute path"));
    }
    Ok(())
}

fn root_propagation(linux: &Linux) -> Result<MsFlags> {
    let name = linux.rootfs_propagation().as_deref().filter(|name| !name.is_empty()).unwrap_or("rslave");
    mount::propagation(name).ok_or_else(|| Error::invalid("linux.rootfsPropagation", format!("{name:?} is unknown")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(parent: &str, key: &str, value: Value) -> Result<()> {
        let mut config = json!({
            "ociVersion": "1.2.0",
            "root": {"path": "rootfs"},
            "process": {"cwd": "/", "user": {"uid": 0, "gid": 0}},
            "linux": {"namespaces": [
                {"type": "mount"}, {"type": "network"}, {"type": "ipc", "path": "/proc/self/ns/ipc"},
            ]},
        });
        config.pointer_mut(parent).unwrap()[key] = value;
        let spec: Spec = serde_json::from_value(config).unwrap();
        Config::new(&spec, Path::new("/bundle")).map(drop)
    }

    #[test]
    fn settings_that_would_reach_the_host_or_be_ignored_are_rejected() {
        check("/linux", "sysctl", json!({"net.core.somaxconn": "1"})).unwrap();

        let bind = |option: &str| json!([{"destination": "/a", "source": "/a", "options": ["bind", option]}]);
        for (parent, key, value, expected) in [
            ("", "hostname", json!("box"), "UTS namespace"),
            ("", "mounts", bind("read-only"), "read-only"),
            ("", "mounts", bind("idmap"), "user namespace"),
            ("/process/user", "uid", json!(u32::MAX), "not an ID"),
            ("/linux", "sysctl", json!({"kernel.core_pattern": "x"}), "change the host"),
            ("/linux", "sysctl", json!({"net/../kernel/core_pattern": "x"}), "change the host"),
            ("/linux", "sysctl", json!({"kernel.shmmax": "1"}), "change the host"),
            ("/linux", "namespaces", json!([]), "host's mount namespace"),
            ("/linux", "namespaces", json!([{"type": "mount"}, {"type": "mount"}]), "twice"),
            ("/linux", "namespaces", json!([{"type": "mount"}, {"type": "user"}]), "uidMappings"),
            ("/linux", "timeOffsets", json!({"boottime": {"secs": 1}}), "time namespace"),
            ("/linux", "intelRdt", json!({}), "does not support"),
        ] {
            let error = check(parent, key, value).unwrap_err().to_string();
            assert!(error.contains(expected), "{key}: {error}");
        }
    }
}
