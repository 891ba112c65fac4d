//! Reports the node's findings about a project's settings at their place in the Compose files.

use std::collections::BTreeSet;

use api::node::SettingFinding;
use compose_spec::Project;

use crate::reporter::Reporter;

/// Warns about each setting that has no effect, and returns the messages for the invalid ones. Text that several
/// services share through an anchor is reported once.
pub fn report(reporter: &dyn Reporter, project: &Project, findings: Vec<SettingFinding>) -> Vec<String> {
    let (mut problems, mut seen) = (Vec::new(), BTreeSet::new());
    for SettingFinding { service, setting, value, reason, is_error } in findings {
        let (at, path) = project.locate(&service, attributes(&setting), &value);
        match (seen.insert(format!("{at}{reason}")), is_error) {
            (false, _) => {}
            (true, true) => problems.push(format!("{at}{path}: {reason}")),
            (true, false) if setting == "relabel" => {
                reporter.warn(&format!("{at}{path}.bind.selinux has no effect: {reason}"))
            }
            (true, false) => reporter.warn(&format!("{at}{path} has no effect: {reason}")),
        }
    }
    problems
}

/// Returns the attributes of a service that can hold a setting, given the daemon's name for it.
fn attributes(setting: &str) -> &'static [&'static str] {
    const DEVICE_REQUESTS: [&str; 3] = ["gpus", "deploy.resources.reservations.devices", "devices"];
    match setting {
        "apparmor profile" | "label" | "seccomp profile" | "writable-cgroups" => &["security_opt"],
        "bind source" | "relabel" | "mount target" => &["volumes", "secrets", "configs"],
        "blkio weight" => &["blkio_config.weight"],
        "block device" | "block I/O limit" => &["blkio_config"],
        "capability" => &["cap_add", "cap_drop"],
        "cgroup_parent" => &["cgroup_parent"],
        "cpu_period" => &["cpu_period"],
        "cpu_quota" => &["cpu_quota"],
        "cpu_rt" => &["cpu_rt_runtime", "cpu_rt_period"],
        "cpu_shares" => &["cpu_shares"],
        "cpus" => &["cpus", "deploy.resources.limits.cpus"],
        "cpuset" => &["cpuset"],
        "device" => &["devices"],
        "device capabilities" | "device driver" | "device option" | "gpus" => &DEVICE_REQUESTS,
        "device cgroup rule" => &["device_cgroup_rules"],
        "dns" => &["dns"],
        "domainname" => &["domainname"],
        "extra hosts" => &["extra_hosts"],
        "hostname" => &["hostname"],
        "ipc" => &["ipc"],
        "log option" => &["logging.options"],
        "memory" => &["mem_limit", "deploy.resources.limits.memory"],
        "memory reservation" => &["mem_reservation", "deploy.resources.reservations.memory"],
        "memory_swap" => &["memswap_limit"],
        "memory_swappiness" => &["mem_swappiness"],
        "network" => &["network_mode"],
        "oom_kill_disable" => &["oom_kill_disable"],
        "oom_score_adj" => &["oom_score_adj"],
        "per-device blkio weight" => &["blkio_config.weight_device"],
        "pid" => &["pid"],
        "pids limit" => &["pids_limit", "deploy.resources.limits.pids"],
        "privileged" => &["privileged"],
        "runtime" => &["runtime"],
        "shm_size" => &["shm_size"],
        "stop signal" => &["stop_signal"],
        "sysctl" => &["sysctls"],
        "tmpfs option" => &["tmpfs"],
        "ulimit" => &["ulimits"],
        "working directory" => &["working_dir"],
        _ => &[],
    }
}
