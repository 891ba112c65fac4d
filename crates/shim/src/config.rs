//! The parts of `config.json` that the shim reads, and the adjustments that it makes before libcontainer reads the
//! file.

use std::path::{Path, PathBuf};

use model::clean_container_path;
use model::shim::ShimSpec;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, ShimError};

const DEV_DIR: &str = "/dev";

/// The parts of an OCI runtime configuration that the shim uses. Other fields are ignored.
#[derive(Debug, Deserialize)]
pub struct ConfigView {
    root: Root,
    process: ProcessView,
    #[serde(default)]
    mounts: Vec<MountView>,
    linux: LinuxView,
}

#[derive(Debug, Deserialize)]
struct Root {
    path: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProcessView {
    #[serde(default)]
    terminal: bool,
    cwd: String,
    #[serde(default)]
    user: UserView,
    env: Option<Vec<String>>,
    oom_score_adj: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
struct UserView {
    #[serde(default)]
    uid: u32,
    #[serde(rename = "additionalGids")]
    additional_gids: Option<Vec<u32>>,
}

/// A mount entry in `config.json`.
#[derive(Debug, Deserialize)]
pub struct MountView {
    /// Mount point inside the container.
    pub destination: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Mount source. For a bind mount, a path on the host.
    #[serde(default)]
    pub source: PathBuf,
    #[serde(default)]
    options: Vec<String>,
}

impl MountView {
    /// Returns whether the mount has the option `option`.
    #[must_use]
    pub fn has_option(&self, option: &str) -> bool {
        self.options.iter().any(|own| own == option)
    }

    /// Adds the option `mode` to a tmpfs that has none.
    pub fn set_default_mode(&mut self, mode: u32) {
        if self.is_of_type("tmpfs") && !self.options.iter().any(|option| option.starts_with("mode=")) {
            self.options.push(format!("mode={mode:o}"));
        }
    }

    /// Returns whether this is a bind mount.
    #[must_use]
    pub fn is_bind(&self) -> bool {
        self.has_option("bind") || self.has_option("rbind") || self.is_of_type("bind")
    }

    /// Returns whether the mount's file system type is `kind`.
    #[must_use]
    pub fn is_of_type(&self, kind: &str) -> bool {
        self.kind.as_deref() == Some(kind)
    }

    /// Returns whether this is a bind mount with shared propagation.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.is_bind() && (self.has_option("shared") || self.has_option("rshared"))
    }

    /// Returns whether this is a bind mount with private propagation.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.is_bind() && (self.has_option("private") || self.has_option("rprivate"))
    }

    /// Returns whether this is a bind mount over `/dev` in which the built-in runtime would create device nodes. Always
    /// false with an external runtime, or in a user namespace, where no device nodes are created.
    #[must_use]
    pub fn replaces_dev(&self, spec: &ShimSpec) -> bool {
        let by_built_in = spec.runtime.is_none() && spec.users.is_none();
        by_built_in && self.is_bind() && clean_container_path(&self.destination) == DEV_DIR
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LinuxView {
    #[serde(default)]
    cgroups_path: PathBuf,
    mount_label: Option<String>,
    masked_paths: Option<Vec<String>>,
    readonly_paths: Option<Vec<String>>,
    #[serde(default)]
    namespaces: Vec<NamespaceView>,
}

#[derive(Debug, Deserialize)]
struct NamespaceView {
    path: Option<PathBuf>,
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

impl ConfigView {
    /// Returns the mount point of the container's root file system.
    #[must_use]
    pub fn root(&self, bundle: &Path) -> PathBuf {
        bundle.join(&self.root.path)
    }

    /// Returns the paths of the existing namespaces that the container joins.
    pub fn joined_namespaces(&self) -> impl Iterator<Item = &Path> {
        self.linux.namespaces.iter().filter_map(|namespace| namespace.path.as_deref())
    }

    /// Returns the mounts in configuration order.
    #[must_use]
    pub fn mounts(&self) -> &[MountView] {
        &self.mounts
    }

    /// Returns the mounts mutably, so that their destinations can be resolved.
    pub fn mounts_mut(&mut self) -> &mut [MountView] {
        &mut self.mounts
    }

    /// Returns the paths that the runtime masks or makes read-only.
    pub fn protected_paths(&self) -> impl Iterator<Item = &String> {
        self.linux.masked_paths.iter().chain(&self.linux.readonly_paths).flatten()
    }

    /// Returns the environment of the init process.
    #[must_use]
    pub fn env(&self) -> &[String] {
        self.process.env.as_deref().unwrap_or_default()
    }

    /// Returns the SELinux label for the container's files.
    #[must_use]
    pub fn mount_label(&self) -> Option<&str> {
        self.linux.mount_label.as_deref()
    }

    /// Returns the working directory of the init process.
    #[must_use]
    pub fn cwd(&self) -> &str {
        &self.process.cwd
    }

    /// Returns the UID of the init process, as seen inside the container.
    #[must_use]
    pub fn uid(&self) -> u32 {
        self.process.user.uid
    }

    /// Returns the supplementary groups of the init process.
    #[must_use]
    pub fn additional_gids(&self) -> &[u32] {
        self.process.user.additional_gids.as_deref().unwrap_or_default()
    }

    /// Returns whether the container runs in a child of its cgroup, which it may modify.
    #[must_use]
    pub fn has_delegated_cgroup(&self, spec: &ShimSpec) -> bool {
        self.linux.cgroups_path == spec.cgroup.join(model::cgroup::DELEGATED_CHILD)
    }

    /// Validates the configuration against `shim.json` and the host.
    ///
    /// # Errors
    /// Returns an error that names the conflicting or unsupported setting.
    pub fn validate(&self, spec: &ShimSpec, host: HostInfo) -> Result<()> {
        crate::cgroup::check_path(&spec.cgroup)?;
        if self.linux.cgroups_path != spec.cgroup && !self.has_delegated_cgroup(spec) {
            return Err(ShimError::ConfigMismatch {
                key: "cgroup",
                spec: spec.cgroup.display().to_string(),
                config: self.linux.cgroups_path.display().to_string(),
            });
        }

        if self.process.terminal != spec.terminal {
            return Err(ShimError::ConfigMismatch {
                key: "terminal",
                spec: spec.terminal.to_string(),
                config: self.process.terminal.to_string(),
            });
        }

        // cgroup v1 hierarchies are mounted writable in the container regardless of the mount options.
        if !host.unified_cgroups
            && let Some(mount) = self.mounts.iter().find(|mount| mount.is_of_type("cgroup"))
        {
            return Err(ShimError::CgroupMount(mount.destination.clone()));
        }

        match self.process.oom_score_adj {
            Some(requested) if requested < host.oom_score_adj && !host.may_lower_oom_score => {
                Err(ShimError::OomScore { requested, current: host.oom_score_adj })
            }
            _ => Ok(()),
        }
    }
}

/// Replaces the mount destinations and options in `config` with those of the resolved `mounts`.
pub fn update_mounts(config: &mut Value, mounts: &[MountView]) {
    for (entry, mount) in config.get_mut("mounts").and_then(Value::as_array_mut).into_iter().flatten().zip(mounts) {
        if let Some(entry) = entry.as_object_mut() {
            entry.insert("destination".into(), json!(mount.destination));
            entry.insert("options".into(), json!(mount.options));
        }
    }
}

/// Replaces a bind mount at `/dev` with a tmpfs, because libcontainer creates device nodes and symlinks in whatever is
/// mounted there. The `binds` module attaches the host's `/dev` after the container is created.
pub fn replace_dev_bind(config: &mut Value, spec: &ShimSpec) {
    for mount in config.get_mut("mounts").and_then(Value::as_array_mut).into_iter().flatten() {
        if serde_json::from_value::<MountView>(mount.clone()).is_ok_and(|mount| mount.replaces_dev(spec)) {
            *mount = json!({"destination": DEV_DIR, "type": "tmpfs", "source": "tmpfs", "options": ["mode=755"]});
        }
    }
}

/// Turns `mountLabel` into a `context=` option on the file systems that accept one.
///
/// libcontainer would apply the label to every mount. The kernel rejects it for mqueue, whose file system is created
/// together with the IPC namespace.
pub fn label_mounts(config: &mut Value) {
    let label =
        config.pointer_mut("/linux").and_then(Value::as_object_mut).and_then(|linux| linux.remove("mountLabel"));
    let Some(label) = label.as_ref().and_then(Value::as_str) else { return };
    for mount in config.get_mut("mounts").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(mount) = mount.as_object_mut() else { continue };
        if mount.get("type").and_then(Value::as_str).is_some_and(|kind| ["tmpfs", "devpts"].contains(&kind)) {
            let options = mount.entry("options").or_insert_with(|| json!([]));
            options.as_array_mut().into_iter().for_each(|options| options.push(json!(format!("context={label}"))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_label_applies_only_to_tmpfs_and_devpts() {
        let mut config = json!({
            "linux": {"mountLabel": "u:r:t:s0:c1,c2", "maskedPaths": ["/proc/kcore"]},
            "mounts": [{"type": "tmpfs", "options": ["ro"]}, {"type": "devpts"}, {"type": "mqueue"}, {"type": "bind"}, {}],
        });
        label_mounts(&mut config);
        let label = "context=u:r:t:s0:c1,c2";
        assert_eq!(config["linux"], json!({"maskedPaths": ["/proc/kcore"]}));
        let mounts = json!([{"type": "tmpfs", "options": ["ro", label]}, {"type": "devpts", "options": [label]},
            {"type": "mqueue"}, {"type": "bind"}, {}]);
        assert_eq!(config["mounts"], mounts);
    }

    #[test]
    fn dev_bind_is_replaced_with_tmpfs_for_built_in_runtime() {
        let bind =
            |target: &str| json!({"destination": target, "type": "bind", "source": "/dev", "options": ["rbind"]});
        let mut config = json!({"mounts": [bind("/dev/"), bind("/dev/x"), {"destination": "/dev", "type": "tmpfs"}]});
        replace_dev_bind(&mut config, &spec());
        let kinds: Vec<_> = (0..3).map(|index| config["mounts"][index]["type"].as_str().unwrap().to_owned()).collect();
        assert_eq!(kinds, ["tmpfs", "bind", "tmpfs"]);
    }

    fn sample() -> Value {
        json!({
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
        let check =
            |config: &Value| serde_json::from_value::<ConfigView>(config.clone()).unwrap().validate(&spec, host);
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
