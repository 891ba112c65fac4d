//! Checks `config.json` against `shim.json` and the host. The runtime validates the rest.

use std::path::{Path, PathBuf};

use model::shim::ShimSpec;
use oci_spec::runtime::{Process, Spec};
use serde::Deserialize;

use crate::error::{Result, ShimError};

/// A container's OCI configuration.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Config {
    pub oci: Spec,
}

/// The host properties that a configuration is validated against.
#[derive(Debug, Clone, Copy)]
pub struct HostInfo {
    /// Whether the host uses only cgroup v2.
    pub unified_cgroups: bool,
    /// The shim's `oom_score_adj`.
    pub oom_score_adj: i64,
    /// Whether the shim may lower `oom_score_adj`, which requires `CAP_SYS_RESOURCE`.
    pub may_lower_oom_score: bool,
}

impl Config {
    /// Returns the mount point of the container's root file system.
    ///
    /// # Errors
    /// Fails if the configuration has none.
    pub fn root(&self, bundle: &Path) -> Result<PathBuf> {
        self.oci.root().as_ref().map(|root| bundle.join(root.path())).ok_or(ShimError::ConfigIncomplete("root"))
    }

    /// Returns the settings of the init process.
    ///
    /// # Errors
    /// Fails if the configuration has none.
    pub fn process(&self) -> Result<&Process> {
        self.oci.process().as_ref().ok_or(ShimError::ConfigIncomplete("process"))
    }

    /// Returns the paths of the existing namespaces that the container joins.
    pub fn joined_namespaces(&self) -> impl Iterator<Item = &Path> {
        let namespaces = self.oci.linux().iter().flat_map(|linux| linux.namespaces().iter().flatten());
        namespaces.filter_map(|namespace| namespace.path().as_deref())
    }

    /// Returns the SELinux label for the container's files.
    #[must_use]
    pub fn mount_label(&self) -> Option<&str> {
        self.oci.linux().as_ref()?.mount_label().as_deref()
    }

    /// The path is empty for a container without a cgroup.
    fn cgroups_path(&self) -> &Path {
        self.oci.linux().as_ref().and_then(|linux| linux.cgroups_path().as_deref()).unwrap_or(Path::new(""))
    }

    /// Returns whether the container runs in a child of its cgroup, which it may modify.
    #[must_use]
    pub fn has_delegated_cgroup(&self, spec: &ShimSpec) -> bool {
        self.cgroups_path() == spec.cgroup.join(model::cgroup::DELEGATED_CHILD)
    }

    /// Validates the configuration against `shim.json` and the host.
    ///
    /// # Errors
    /// Returns an error that names the conflicting or unsupported setting.
    pub fn validate(&self, spec: &ShimSpec, host: HostInfo) -> Result<()> {
        if self.cgroups_path() != spec.cgroup && !self.has_delegated_cgroup(spec) {
            return Err(ShimError::ConfigMismatch {
                key: "cgroup",
                spec: spec.cgroup.display().to_string(),
                config: self.cgroups_path().display().to_string(),
            });
        }

        let process = self.process()?;
        let has_terminal = process.terminal() == Some(true);
        if has_terminal != spec.terminal {
            return Err(ShimError::ConfigMismatch {
                key: "terminal",
                spec: spec.terminal.to_string(),
                config: has_terminal.to_string(),
            });
        }

        // Some runtimes, such as youki, mount cgroup v1 hierarchies writable regardless of the mount options.
        if !host.unified_cgroups
            && let Some(mount) =
                self.oci.mounts().iter().flatten().find(|mount| mount.typ().as_deref() == Some("cgroup"))
        {
            return Err(ShimError::CgroupMount(mount.destination().display().to_string()));
        }

        match process.oom_score_adj().map(i64::from) {
            Some(requested) if requested < host.oom_score_adj && !host.may_lower_oom_score => {
                Err(ShimError::OomScore { requested, current: host.oom_score_adj })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sample() -> Value {
        json!({
            "ociVersion": "1.0.2",
            "root": {"path": "rootfs"},
            "process": {
                "cwd": "/", "user": {"uid": 0, "gid": 0, "additionalGids": [7]}, "noNewPrivileges": false,
                "capabilities": {"bounding": ["CAP_CHOWN", "CAP_MKNOD"]}
            },
            "linux": {"cgroupsPath": "/orca/c"}
        })
    }

    fn spec() -> ShimSpec {
        serde_json::from_value(json!({
            "version": 1, "container_id": "c", "run_generation": 1, "snapshot": null,
            "log": {"driver": "none", "path": ""}, "cgroup": "/orca/c", "state_dir": "state"
        }))
        .unwrap()
    }

    #[test]
    fn config_is_validated_against_host_and_shim_spec() {
        let spec = spec();
        let host = HostInfo { unified_cgroups: false, oom_score_adj: 0, may_lower_oom_score: false };
        let check = |config: &Value| serde_json::from_value::<Config>(config.clone()).unwrap().validate(&spec, host);
        let mut config = sample();
        assert!(check(&config).is_ok());

        config["process"]["oomScoreAdj"] = json!(-500);
        assert!(matches!(check(&config), Err(ShimError::OomScore { requested: -500, current: 0 })));
        let mut config = sample();
        config["mounts"] = json!([{"destination": "/sys/fs/cgroup", "type": "cgroup"}]);
        assert!(matches!(check(&config), Err(ShimError::CgroupMount(_))));

        let mut config = sample();
        config["linux"]["cgroupsPath"] = json!("");
        assert!(matches!(check(&config), Err(ShimError::ConfigMismatch { key: "cgroup", .. })));
    }
}
