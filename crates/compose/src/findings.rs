//! Reports the node's findings about a project's settings at their place in the Compose files.

use std::collections::BTreeSet;

use api::node::SettingFinding;
use compose_spec::{Project, ResourceKind};
use model::Setting;

use crate::error::{Error, Result};
use crate::reporter::Reporter;
use crate::warnings;

/// Warns about each setting that has no effect, and fails with the messages for the invalid ones. Text that several
/// services share through an anchor is reported once.
pub fn report(reporter: &dyn Reporter, project: &Project, findings: Vec<SettingFinding>) -> Result<()> {
    let mut problems = Vec::new();
    let mut ignored = Vec::new();
    let mut seen = BTreeSet::new();
    for SettingFinding { service, setting, value, reason, is_error } in findings {
        let setting = Setting::from_name(&setting);
        let volume = project.locate_resource(ResourceKind::Volume, &value).filter(|_| setting == Some(Setting::Volume));
        let (at, path) =
            volume.unwrap_or_else(|| project.locate(&service, setting.map(attributes).unwrap_or_default(), &value));
        match (seen.insert(format!("{at}{reason}")), is_error) {
            (false, _) => {}
            (true, true) => problems.push(format!("{at}{path}: {reason}")),
            (true, false) if setting == Some(Setting::Relabel) => {
                ignored.push(format!("{at}{path}.bind.selinux has no effect: {reason}"))
            }
            (true, false) => ignored.push(format!("{at}{path} has no effect: {reason}")),
        }
    }

    warnings::report(reporter, ignored);
    if problems.is_empty() { Ok(()) } else { Err(Error::Preflight(problems)) }
}

/// Prefixes `reason` with the place where the files declare the resource `name`, if they do.
pub fn at_resource(project: &Project, kind: ResourceKind, name: &str, reason: &str) -> String {
    project.locate_resource(kind, name).map_or_else(|| reason.to_owned(), |(at, path)| format!("{at}{path}: {reason}"))
}

/// Prefixes `reason` with the place of a service's attribute, or of its entry that matches `value`.
pub fn at_attribute(project: &Project, service: &str, attribute: &str, value: &str, reason: &str) -> String {
    let (at, path) = project.locate(service, &[attribute], value);
    format!("{at}{path}: {reason}")
}

/// Returns the attributes of a service that can hold a setting.
fn attributes(setting: Setting) -> &'static [&'static str] {
    const DEVICE_REQUESTS: [&str; 3] = ["gpus", "deploy.resources.reservations.devices", "devices"];
    match setting {
        Setting::ApparmorProfile | Setting::Label | Setting::SeccompProfile | Setting::WritableCgroups => {
            &["security_opt"]
        }
        Setting::BindSource | Setting::Relabel | Setting::MountTarget => &["volumes", "secrets", "configs"],
        Setting::BlkioWeight => &["blkio_config.weight"],
        Setting::BlockDevice | Setting::BlockIoLimit => &["blkio_config"],
        Setting::Capability => &["cap_add", "cap_drop"],
        Setting::CgroupParent => &["cgroup_parent"],
        Setting::Configs => &["configs"],
        Setting::Container => &["pid", "ipc"],
        Setting::ContainerLabel => &["labels"],
        Setting::ContainerName => &["container_name"],
        Setting::CpuPeriod => &["cpu_period"],
        Setting::CpuQuota => &["cpu_quota"],
        Setting::CpuRt => &["cpu_rt_runtime", "cpu_rt_period"],
        Setting::CpuShares => &["cpu_shares"],
        Setting::Cpus => &["cpus", "deploy.resources.limits.cpus"],
        Setting::Cpuset => &["cpuset"],
        Setting::Device => &["devices"],
        Setting::DeviceBlkioWeight => &["blkio_config.weight_device"],
        Setting::DeviceCapabilities | Setting::DeviceDriver | Setting::DeviceOption | Setting::Gpus => &DEVICE_REQUESTS,
        Setting::DeviceCgroupRule => &["device_cgroup_rules"],
        Setting::Dns => &["dns"],
        Setting::Domainname => &["domainname"],
        Setting::Expansion => &["x-orca-expand"],
        Setting::ExposedPort => &["expose"],
        Setting::ExtraHosts => &["extra_hosts"],
        Setting::Group => &["group_add", "user", "x-orca-fs-group"],
        Setting::HealthCheckInterval => &["healthcheck.interval"],
        Setting::HealthCheckStartInterval => &["healthcheck.start_interval"],
        Setting::HealthCheckStartPeriod => &["healthcheck.start_period"],
        Setting::HealthCheckTimeout => &["healthcheck.timeout"],
        Setting::Hook => &["pre_stop", "post_start"],
        Setting::Probe => &[model::PROBES_ATTRIBUTE],
        Setting::Hostname => &["hostname"],
        Setting::Image | Setting::ImageVolume => &["image", "build"],
        Setting::InitProcess => &["entrypoint", "command"],
        Setting::Ipc => &["ipc"],
        Setting::LogOption => &["logging.options"],
        Setting::Memory => &["mem_limit", "deploy.resources.limits.memory"],
        Setting::MemoryReservation => &["mem_reservation", "deploy.resources.reservations.memory"],
        Setting::MemorySwap => &["memswap_limit"],
        Setting::MemorySwappiness => &["mem_swappiness"],
        Setting::Network => &["network_mode"],
        Setting::OomKillDisable => &["oom_kill_disable"],
        Setting::OomScoreAdj => &["oom_score_adj"],
        Setting::Owner => &["secrets", "configs"],
        Setting::Pid => &["pid"],
        Setting::PidsLimit => &["pids_limit", "deploy.resources.limits.pids"],
        Setting::Privileged => &["privileged"],
        Setting::PublishedAddress | Setting::PublishedPortProtocol | Setting::PublishedPorts => &["ports"],
        Setting::RestartPolicy => &["restart", "deploy.restart_policy"],
        Setting::Routes => &["x-orca-routes"],
        Setting::Runtime => &["runtime"],
        Setting::SecretVariable => &["x-orca-secret-environment"],
        Setting::Secrets => &["secrets"],
        Setting::SharedBindMount | Setting::ImageMount | Setting::Volume | Setting::VolumeTarget => &["volumes"],
        Setting::ShmSize => &["shm_size"],
        Setting::StopSignal => &["stop_signal"],
        Setting::Sysctl => &["sysctls"],
        Setting::TmpfsTarget => &["tmpfs"],
        Setting::Ulimit => &["ulimits"],
        Setting::User => &["user"],
        Setting::Userns => &["userns_mode"],
        Setting::VolumesFrom => &["volumes_from"],
        Setting::WorkingDirectory => &["working_dir"],
        // Compose has no attribute for these.
        Setting::CpusetMems | Setting::UsernsRemap => &[],
    }
}
