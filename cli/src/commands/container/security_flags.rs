//! The namespace flags, security flags and less common resource limit flags of `run` and `create`. The common flags are
//! in [`super::create`].

use clap::Args;
use docker_types::container::{HostConfig, Resources};
use docker_types::types::{ThrottleDevice, WeightDevice};

use crate::error::{Error, Result};
use crate::opts::{ValueError, flags};

/// Namespace, security and resource limit options
#[derive(Debug, Default, Args)]
pub struct IsolationArgs {
    /// Share a PID namespace: host or container:NAME
    #[arg(long, value_name = "MODE")]
    pid: Option<String>,
    /// IPC namespace: none, private, shareable, host, or container:NAME
    #[arg(long, value_name = "MODE")]
    ipc: Option<String>,
    /// Share a UTS namespace: host
    #[arg(long, value_name = "MODE")]
    uts: Option<String>,
    /// User namespace: host, keep-id or keep-id:uid=UID,gid=GID
    #[arg(long, value_name = "MODE")]
    userns: Option<model::UsernsMode>,
    /// Whose cgroup namespace the container has: host or private
    #[arg(long, value_name = "MODE")]
    cgroupns: Option<String>,
    /// Prepare the container for systemd: true (if the command is systemd; the default), false or always
    #[arg(long, value_name = "MODE")]
    systemd: Option<String>,
    /// Create the container's cgroup below this one
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Security options: apparmor=PROFILE, label=…, no-new-privileges, seccomp=FILE|builtin|unconfined,
    /// systempaths=unconfined, writable-cgroups=true
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// Allow access to devices by number: TYPE MAJOR:MINOR ACCESS
    #[arg(long, value_name = "RULE")]
    device_cgroup_rule: Vec<String>,
    /// Name of the OCI runtime
    #[arg(long, value_name = "NAME")]
    runtime: Option<String>,
    /// How readily the kernel swaps out the container's memory (0 to 100)
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    memory_swappiness: Option<i64>,
    /// Disable the OOM killer
    #[arg(long)]
    oom_kill_disable: bool,
    /// Share of one device's I/O relative to other containers: PATH:WEIGHT
    #[arg(long, value_name = "DEVICE", value_parser = operations)]
    blkio_weight_device: Vec<ThrottleDevice>,
    /// Bytes per second that may be read from a device: PATH:BYTES
    #[arg(long, value_name = "DEVICE", value_parser = bytes)]
    device_read_bps: Vec<ThrottleDevice>,
    /// Bytes per second that may be written to a device: PATH:BYTES
    #[arg(long, value_name = "DEVICE", value_parser = bytes)]
    device_write_bps: Vec<ThrottleDevice>,
    /// Reads per second allowed on a device: PATH:NUMBER
    #[arg(long, value_name = "DEVICE", value_parser = operations)]
    device_read_iops: Vec<ThrottleDevice>,
    /// Writes per second allowed on a device: PATH:NUMBER
    #[arg(long, value_name = "DEVICE", value_parser = operations)]
    device_write_iops: Vec<ThrottleDevice>,
}

fn device_rate(text: &str, rate: impl Fn(&str) -> Result<u64, ValueError>) -> Result<ThrottleDevice, ValueError> {
    let (path, number) = text.rsplit_once(':').ok_or("expected PATH:NUMBER")?;
    if !path.starts_with("/dev/") {
        return Err(format!("{path:?} is not the path of a device, such as /dev/sda").into());
    }
    Ok(ThrottleDevice { path: path.into(), rate: rate(number)? })
}

fn bytes(text: &str) -> Result<ThrottleDevice, ValueError> {
    device_rate(text, flags::bytes)
}

fn operations(text: &str) -> Result<ThrottleDevice, ValueError> {
    device_rate(text, |number| number.parse().map_err(|_| format!("{number:?} is not a number").into()))
}

impl IsolationArgs {
    /// Adds these flags to `host`.
    pub fn apply(self, host: HostConfig) -> Result<HostConfig> {
        let weight = |device: ThrottleDevice| WeightDevice { path: device.path, weight: device.rate };
        let resources = Resources {
            cgroup_parent: self.cgroup_parent.unwrap_or_default(),
            device_cgroup_rules: Some(self.device_cgroup_rule),
            memory_swappiness: self.memory_swappiness,
            oom_kill_disable: self.oom_kill_disable,
            blkio_weight_device: Some(self.blkio_weight_device.into_iter().map(weight).collect()),
            blkio_device_read_bps: Some(self.device_read_bps),
            blkio_device_write_bps: Some(self.device_write_bps),
            blkio_device_read_iops: Some(self.device_read_iops),
            blkio_device_write_iops: Some(self.device_write_iops),
            ..host.resources
        };

        // Docker's CLI sends this option as two empty lists.
        let is_unconfined = |option: &String| option == "systempaths=unconfined";
        let paths = self.security_opt.iter().any(is_unconfined).then(Vec::new);
        let options = flags::list(self.security_opt).map(|options| {
            options.into_iter().filter(|option| !is_unconfined(option)).map(with_seccomp_profile).collect()
        });

        Ok(HostConfig {
            pid_mode: self.pid.unwrap_or_default(),
            ipc_mode: self.ipc.unwrap_or_default(),
            uts_mode: self.uts.unwrap_or_default(),
            userns_mode: self.userns.unwrap_or_default().to_string(),
            cgroupns_mode: self.cgroupns.unwrap_or_default(),
            systemd: self.systemd.unwrap_or_default(),
            runtime: self.runtime.unwrap_or_default(),
            security_opt: Option::<Result<_>>::transpose(options)?,
            masked_paths: paths.clone(),
            readonly_paths: paths,
            resources,
            ..host
        })
    }
}

/// Replaces the path in a `seccomp=FILE` option with the file's content.
fn with_seccomp_profile(option: String) -> Result<String> {
    let path = match option.split_once(['=', ':']) {
        Some(("seccomp", path)) if !matches!(path, "" | "builtin" | "default" | "unconfined") => path,
        _ => return Ok(option),
    };

    let invalid = |reason| Error::Flag { flag: "--security-opt", value: option.clone(), reason };
    let text = std::fs::File::open(path).and_then(model::text::read);
    let text = text.map_err(|error| invalid(format!("{path}: {error}")))?;
    let profile: serde_json::Value =
        serde_json::from_str(&text).map_err(|error| invalid(format!("the seccomp profile is not JSON: {error}")))?;
    Ok(format!("seccomp={profile}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_device_rates() {
        assert_eq!(bytes("/dev/sda:1mb"), Ok(ThrottleDevice { path: "/dev/sda".into(), rate: 1 << 20 }));
        assert_eq!(operations("/dev/sda:100"), Ok(ThrottleDevice { path: "/dev/sda".into(), rate: 100 }));
        for bad in ["/dev/sda", "sda:1", "/dev/sda:x", ":1"] {
            assert!(bytes(bad).is_err(), "{bad}");
            assert!(operations(bad).is_err(), "{bad}");
        }
    }
}
