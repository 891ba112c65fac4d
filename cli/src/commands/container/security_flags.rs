//! The namespace flags, security flags and less common resource limit flags of `run` and `create`. The common flags are
//! in [`super::create`].

use clap::Args;
use model::{
    BlockIo, CgroupnsMode, DeviceRate, IpcMode, Limits, NamespaceMode, PidMode, SeccompProfile, SecurityOptions,
    SystemdMode,
};

use crate::error::{Error, Result};
use crate::opts::{ValueError, flags};

/// Namespace, security and resource limit options
#[derive(Debug, Default, Args)]
pub struct IsolationArgs {
    /// PID namespace to use: host or container:NAME
    #[arg(long, value_name = "MODE")]
    pid: Option<PidMode>,
    /// IPC mode to use: none, private, shareable, host, or container:NAME
    #[arg(long, value_name = "MODE")]
    ipc: Option<IpcMode>,
    /// UTS namespace to use: host
    #[arg(long, value_name = "MODE")]
    uts: Option<NamespaceMode>,
    /// User namespace to use: host
    #[arg(long, value_name = "MODE")]
    userns: Option<NamespaceMode>,
    /// Cgroup namespace to use: host or private
    #[arg(long, value_name = "MODE")]
    cgroupns: Option<CgroupnsMode>,
    /// Prepare the container for systemd: true (if the command is systemd; the default), false or always
    #[arg(long, value_name = "MODE")]
    systemd: Option<SystemdMode>,
    /// Optional parent cgroup for the container
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Security options: apparmor=PROFILE, label=…, no-new-privileges, seccomp=FILE|builtin|unconfined,
    /// systempaths=unconfined, writable-cgroups=true
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// Add a rule to the cgroup allowed devices list: TYPE MAJOR:MINOR ACCESS
    #[arg(long, value_name = "RULE")]
    device_cgroup_rule: Vec<String>,
    /// Runtime to use for this container
    #[arg(long, value_name = "NAME")]
    runtime: Option<String>,
    /// Tune container memory swappiness (0 to 100)
    #[arg(long, value_name = "NUMBER", value_parser = swappiness, allow_hyphen_values = true)]
    memory_swappiness: Option<Swappiness>,
    /// Disable the OOM killer
    #[arg(long)]
    oom_kill_disable: bool,
    /// Block IO weight (relative device weight): PATH:WEIGHT
    #[arg(long, value_name = "DEVICE", value_parser = operations)]
    blkio_weight_device: Vec<DeviceRate>,
    /// Limit read rate (bytes per second) from a device: PATH:BYTES
    #[arg(long, value_name = "DEVICE", value_parser = bytes)]
    device_read_bps: Vec<DeviceRate>,
    /// Limit write rate (bytes per second) to a device: PATH:BYTES
    #[arg(long, value_name = "DEVICE", value_parser = bytes)]
    device_write_bps: Vec<DeviceRate>,
    /// Limit read rate (IO per second) from a device: PATH:NUMBER
    #[arg(long, value_name = "DEVICE", value_parser = operations)]
    device_read_iops: Vec<DeviceRate>,
    /// Limit write rate (IO per second) to a device: PATH:NUMBER
    #[arg(long, value_name = "DEVICE", value_parser = operations)]
    device_write_iops: Vec<DeviceRate>,
}

/// A `--memory-swappiness` value. `None` stands for Docker's -1, which keeps the kernel default.
#[derive(Debug, Clone, Copy)]
struct Swappiness(Option<u64>);

fn swappiness(text: &str) -> Result<Swappiness, ValueError> {
    match text.parse::<i64>() {
        Ok(-1) => Ok(Swappiness(None)),
        Ok(number @ 0..=100) => Ok(Swappiness(u64::try_from(number).ok())),
        _ => Err("expected 0 to 100, or -1 for the kernel default".into()),
    }
}

fn device_rate(text: &str, rate: impl Fn(&str) -> Result<u64, ValueError>) -> Result<DeviceRate, ValueError> {
    let (path, number) = text.rsplit_once(':').ok_or("expected PATH:NUMBER")?;
    if !path.starts_with("/dev/") {
        return Err(format!("{path:?} is not the path of a device, such as /dev/sda").into());
    }
    Ok(DeviceRate { path: path.into(), rate: rate(number)? })
}

fn bytes(text: &str) -> Result<DeviceRate, ValueError> {
    device_rate(text, flags::bytes)
}

fn operations(text: &str) -> Result<DeviceRate, ValueError> {
    device_rate(text, |number| number.parse().map_err(|_| format!("{number:?} is not a number").into()))
}

impl IsolationArgs {
    /// Extends `common` with the limits that can only be set when a container is created.
    pub fn limits(&self, common: Limits) -> Limits {
        Limits {
            memory_swappiness: self.memory_swappiness.and_then(|Swappiness(number)| number),
            oom_kill_disable: self.oom_kill_disable,
            block_io: BlockIo {
                weight_devices: self.blkio_weight_device.clone(),
                read_bps: self.device_read_bps.clone(),
                write_bps: self.device_write_bps.clone(),
                read_iops: self.device_read_iops.clone(),
                write_iops: self.device_write_iops.clone(),
                ..common.block_io
            },
            ..common
        }
    }

    /// Applies the namespace, security and runtime flags to `spec`.
    pub fn apply(self, spec: &mut model::ContainerSpec) -> Result<()> {
        spec.security = self.security()?;
        spec.pid = self.pid.unwrap_or_default();
        spec.ipc = self.ipc.unwrap_or_default();
        spec.uts = self.uts.unwrap_or_default();
        spec.userns = self.userns.unwrap_or_default();
        spec.cgroupns = self.cgroupns.unwrap_or_default();
        spec.systemd = self.systemd.unwrap_or_default();
        spec.cgroup_parent = self.cgroup_parent.filter(|parent| !parent.is_empty());
        spec.device_cgroup_rules = self.device_cgroup_rule;
        spec.runtime = self.runtime.filter(|name| !name.is_empty());
        Ok(())
    }

    fn security(&self) -> Result<SecurityOptions> {
        let mut security = SecurityOptions::default();
        for option in &self.security_opt {
            let read = |path: &str| std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"));
            security.add(option, read).map_err(|reason| Error::Flag {
                flag: "--security-opt",
                value: option.clone(),
                reason: reason.to_string(),
            })?;
        }
        if let SeccompProfile::Custom(profile) = &security.seccomp
            && let Err(error) = serde_json::from_str::<serde_json::Value>(profile)
        {
            let reason = format!("the seccomp profile is not JSON: {error}");
            return Err(Error::Flag { flag: "--security-opt", value: self.security_opt.join(" "), reason });
        }
        Ok(security)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_device_rates_and_swappiness() {
        assert_eq!(bytes("/dev/sda:1mb"), Ok(DeviceRate { path: "/dev/sda".into(), rate: 1 << 20 }));
        assert_eq!(operations("/dev/sda:100"), Ok(DeviceRate { path: "/dev/sda".into(), rate: 100 }));
        for bad in ["/dev/sda", "sda:1", "/dev/sda:x", ":1"] {
            assert!(bytes(bad).is_err() && operations(bad).is_err(), "{bad}");
        }
        assert!(swappiness("101").is_err() && swappiness("-2").is_err() && swappiness("-1").is_ok());
    }
}
