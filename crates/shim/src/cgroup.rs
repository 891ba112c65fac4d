//! The cgroup settings that the shim applies instead of libcontainer: the limits, and the v2 device filter
//! ([`devices`]). libcontainer only creates the cgroups and writes the v1 device rules.

mod devices;

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use cgroup::Cgroup;
use model::cgroup::ROOT;
use model::shim::ShimSpec;
use oci_spec::runtime::LinuxResources;
use serde::Deserialize;
use serde_json::Value;

use crate::error::{Result, ShimError};

/// The part of `config.json` that [`apply_resources`] reads. Other fields are ignored.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    linux: Linux,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Linux {
    resources: Option<Resources>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Resources {
    devices: Vec<devices::Rule>,
    #[serde(flatten)]
    limits: LinuxResources,
}

/// Removes the limits from libcontainer's copy of the configuration, because it would not write what runc writes.
pub fn remove_limits(config: &mut Value) {
    if let Some(resources) = config.pointer_mut("/linux/resources").and_then(Value::as_object_mut) {
        resources.retain(|key, _| key == "devices");
    }
}

/// Writes the limits in `config` to `cgroup`, or to its child if that `is_delegated`. Then attaches the device filter
/// on cgroup v2, or denies access to the host's console on v1.
///
/// # Errors
/// Fails if a device rule is invalid or the kernel rejects a setting.
pub fn apply_resources(cgroup: &Cgroup, config: &[u8], is_delegated: bool) -> Result<()> {
    let config: Config = serde_json::from_slice(config)
        .map_err(|source| ShimError::Json { path: "linux.resources of config.json".into(), source })?;
    let resources = config.linux.resources.unwrap_or_default();

    let limited = if is_delegated { &cgroup.delegated_child() } else { cgroup };
    limited.set_limits(None, &resources.limits)?;

    let dir = cgroup.require("devices", "restrict devices")?;
    if cgroup.is_unified() {
        devices::apply_filter(&dir, &resources.devices)
    } else {
        devices::deny_console(&dir, &resources.devices)
    }
}

/// Removes the container's cgroup, and the parts of its scope that systemd does not remove.
///
/// # Errors
/// Fails if the cgroup is still in use.
pub fn remove(spec: &ShimSpec) -> Result<()> {
    Cgroup::new(&spec.cgroup).remove()?;
    if let Some(scope) = &spec.scope {
        cgroup::scope::clean_up(scope);
    }
    Ok(())
}

/// Rejects paths that could refer to a cgroup other than the container's. For example, libcontainer treats an empty
/// path as the caller's cgroup.
///
/// # Errors
/// Returns [`ShimError::CgroupPath`] if `path` is relative, is the root or contains `..`.
pub fn check_path(path: &Path) -> Result<()> {
    let mut components = path.components();
    let rooted = components.next() == Some(Component::RootDir);
    let names = components.clone().count();
    if rooted && names > 0 && components.all(|component| matches!(component, Component::Normal(_))) {
        Ok(())
    } else {
        Err(ShimError::CgroupPath(path.to_owned()))
    }
}

/// Returns the cgroup v2 `cgroup.procs` file that lists `pid` (cgroups(7)).
///
/// # Errors
/// Fails if the process has exited.
pub fn procs_file_of(pid: i32) -> io::Result<PathBuf> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let path = text.lines().find_map(|line| line.strip_prefix("0::/")).ok_or(io::ErrorKind::NotFound)?;
    Ok(Path::new(ROOT).join(path).join("cgroup.procs"))
}

/// Sends `signal` to `pid`. Errors are ignored, because the process may already have exited.
pub(crate) fn send_signal(pid: i32, signal: i32) {
    // SAFETY: kill(2) takes plain integers and does not access this process's memory.
    unsafe { libc::kill(pid, signal) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_path_accepts_only_absolute_non_root_paths() {
        for good in ["/orca-n/c", "/orca"] {
            assert!(check_path(Path::new(good)).is_ok(), "{good}");
        }
        for bad in ["", "/", "orca/c", "/orca/../c", "/.."] {
            assert!(check_path(Path::new(bad)).is_err(), "{bad}");
        }
    }
}
