//! Discards the settings that have no effect on this host. Like dockerd, Orca warns about them and runs the container,
//! so that one Compose file works on hosts with different kernels.

use model::confinement::{CONFINED_LABEL, PIDS_MAX};
use model::{BlockIo, ContainerSpec, IpcMode, Setting, UsernsMode};

use super::{CgroupAccess, HostInfo, UNCONFINED};

/// The lowest `oom_score_adj` of a confined container. The kernel then counts half of the host's memory against each of
/// its processes, so even small ones are killed before the daemon.
const CONFINED_OOM_SCORE: i32 = 500;

const NOT_DELEGATED: &str = "the cgroup controller is not delegated to this user";

/// A setting that has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discarded {
    pub key: Setting,
    /// Identifies the entry if the setting is a list. Otherwise empty.
    pub value: String,
    pub reason: String,
}

impl std::fmt::Display for Discarded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} has no effect: {}", self.key, self.reason)
    }
}

/// A spec as the host applies it.
#[derive(Debug)]
pub struct EffectiveSpec {
    pub spec: ContainerSpec,
    pub discarded: Vec<Discarded>,
}

impl EffectiveSpec {
    /// Removes the settings of `spec` that `host` cannot apply, and adds the limits of a confined container.
    pub fn new(spec: &ContainerSpec, host: &HostInfo) -> Self {
        let mut spec = spec.clone();
        let mut log = DiscardLog::default();
        spec.runtime.take_if(|name| host.is_built_in_runtime(name));
        log.memory(&mut spec, host);
        log.other_limits(&mut spec, host);
        log.undelegated(&mut spec, host);
        log.security(&mut spec, host);
        log.namespaces(&mut spec);
        log.privileges(&mut spec, host);
        if spec.labels.contains_key(CONFINED_LABEL) {
            confine(&mut spec, host);
        }
        Self { spec, discarded: log.0 }
    }
}

fn confine(spec: &mut ContainerSpec, host: &HostInfo) {
    spec.oom_score_adj = spec.oom_score_adj.max(Some(CONFINED_OOM_SCORE.max(host.oom_score_adj)));

    let pids = &mut spec.resources.limits.pids;
    if host.controllers.contains("pids") && pids.is_none_or(|limit| limit <= 0) {
        *pids = Some(PIDS_MAX);
    }
}

#[derive(Default)]
struct DiscardLog(Vec<Discarded>);

impl DiscardLog {
    fn add(&mut self, key: Setting, value: impl Into<String>, reason: impl Into<String>) {
        self.0.push(Discarded { key, value: value.into(), reason: reason.into() });
    }

    /// Resets `setting` to its default, and records that if it was set.
    fn discard<T: Default + PartialEq>(&mut self, key: Setting, setting: &mut T, reason: &str) {
        if std::mem::take(setting) != T::default() {
            self.add(key, "", reason);
        }
    }

    fn memory(&mut self, spec: &mut ContainerSpec, host: &HostInfo) {
        let limits = &mut spec.resources.limits;
        let missing = missing_controller("memory", host);
        if let Some(reason) = &missing {
            self.discard(Setting::Memory, &mut limits.memory, reason);
            self.discard(Setting::MemoryReservation, &mut spec.resources.reservations.memory, reason);
            self.discard(Setting::MemorySwap, &mut limits.memory_swap, reason);
        }

        if !host.swap_accounting {
            let reason = "swap accounting is disabled in this kernel; boot it with swapaccount=1";
            self.discard(Setting::MemorySwap, &mut limits.memory_swap, reason);
        }

        if let Some(reason) = missing.as_deref().or(host.unified_cgroups.then_some("cgroup v2 does not support it")) {
            self.discard(Setting::MemorySwappiness, &mut limits.memory_swappiness, reason);
            self.discard(Setting::OomKillDisable, &mut limits.oom_kill_disable, reason);
        }
    }

    fn other_limits(&mut self, spec: &mut ContainerSpec, host: &HostInfo) {
        let limits = &mut spec.resources.limits;
        if let Some(reason) = missing_controller("pids", host) {
            self.discard(Setting::PidsLimit, &mut limits.pids, &reason);
        }

        // As in dockerd, `cpus` is an error instead.
        if let Some(reason) = missing_controller("cpu", host) {
            self.discard(Setting::CpuShares, &mut limits.cpu_shares, &reason);
            self.discard(Setting::CpuPeriod, &mut limits.cpu_period, &reason);
            self.discard(Setting::CpuQuota, &mut limits.cpu_quota, &reason);
        }

        if let Some(reason) = missing_controller("cpuset", host) {
            self.discard(Setting::Cpuset, &mut limits.cpuset, &reason);
            self.discard(Setting::CpusetMems, &mut limits.cpuset_mems, &reason);
        }

        if let Some(reason) = missing_controller(if host.unified_cgroups { "io" } else { "blkio" }, host) {
            self.discard::<BlockIo>(Setting::BlockIoLimit, &mut limits.block_io, &reason);
        }

        let reason = "this kernel has no I/O scheduler that supports weights (BFQ)";
        if host.io_weight.is_none() {
            self.discard(Setting::BlkioWeight, &mut limits.block_io.weight, reason);
        }
        if matches!(host.io_weight.as_deref(), None | Some("io.weight")) {
            self.discard(Setting::DeviceBlkioWeight, &mut limits.block_io.weight_devices, reason);
        }
    }

    /// Discards the remaining settings that need delegation, and merges all such warnings, which have one remedy.
    fn undelegated(&mut self, spec: &mut ContainerSpec, host: &HostInfo) {
        let Some(remedy) = host.cgroup_access.remedy(host.unified_cgroups) else { return };
        if !host.controllers.contains("cpu") {
            let limits = &mut spec.resources.limits;
            self.discard(Setting::Cpus, &mut limits.nano_cpus, NOT_DELEGATED);
            let mut realtime = (limits.cpu_rt_period.take(), limits.cpu_rt_runtime.take());
            self.discard(Setting::CpuRt, &mut realtime, NOT_DELEGATED);
        }
        if host.cgroup_access == CgroupAccess::None {
            self.discard(Setting::CgroupParent, &mut spec.cgroup_parent, NOT_DELEGATED);
            self.discard(Setting::WritableCgroups, &mut spec.security.writable_cgroups, NOT_DELEGATED);
        }

        let keys: Vec<Setting> = self.0.extract_if(.., |it| it.reason == NOT_DELEGATED).map(|it| it.key).collect();
        let Some((first, others)) = keys.split_first() else { return };
        let others: Vec<String> = others.iter().map(ToString::to_string).collect();
        let also = if others.is_empty() { String::new() } else { format!(" (also ignored: {})", others.join(", ")) };
        self.add(*first, "", format!("{NOT_DELEGATED}{also}; {remedy}"));
    }

    fn security(&mut self, spec: &mut ContainerSpec, host: &HostInfo) {
        if let Some(profile) = spec.security.apparmor.take_if(|profile| !host.apparmor && *profile != UNCONFINED) {
            let reason = match host.rootless {
                Some(_) => "a rootless daemon cannot use AppArmor",
                None => "AppArmor is not active on this node",
            };
            self.add(Setting::ApparmorProfile, profile, reason);
        }
        let reason = match (host.selinux, spec.privileged) {
            (false, _) => "SELinux is not active on this node",
            (true, true) => "SELinux does not confine a privileged container",
            (true, false) => return,
        };
        for label in spec.security.labels.extract_if(.., |label| label != "disable") {
            self.add(Setting::Label, label, reason);
        }
    }

    /// Discards what only the host's root may do.
    fn privileges(&mut self, spec: &mut ContainerSpec, host: &HostInfo) {
        if host.rootless.is_none() && matches!(spec.userns, UsernsMode::KeepId { .. }) {
            self.discard(Setting::Userns, &mut spec.userns, "keep-id applies only to a rootless daemon");
        }

        let Some(daemon) = &host.unprivileged else { return };
        if spec.oom_score_adj.take_if(|score| *score < host.oom_score_adj).is_some() {
            self.add(Setting::OomScoreAdj, "", format!("only root can set it below {}", host.oom_score_adj));
        }

        // `resources::rlimits` lowers these, together with the node's defaults.
        for (name, limit) in &spec.ulimits {
            if let Some(max) = daemon.hard_limits.get(name.as_str()).filter(|max| limit.bounds().1 > **max) {
                let reason = format!("only root can raise {name} above the daemon's hard limit, so it is {max}");
                self.add(Setting::Ulimit, name, reason);
            }
        }

        for device in spec.devices.iter().filter(|it| !(it.permissions.contains('r') && it.permissions.contains('w'))) {
            let reason = format!("only root can restrict {}, so its permissions on the host apply", device.source);
            self.add(Setting::DeviceCgroupRule, &device.source, reason);
        }
        self.discard(Setting::DeviceCgroupRule, &mut spec.device_cgroup_rules, "only root can create devices");

        let ping = "net.ipv4.ping_group_range";
        let last = spec.sysctls.get(ping).and_then(|range| range.split_whitespace().nth(1)?.parse::<u32>().ok());
        if last.is_some_and(|gid| daemon.ids.gid(gid).is_none()) {
            spec.sysctls.remove(ping);
            self.add(Setting::Sysctl, ping, format!("{ping} exceeds the daemon's group IDs; ping works without it"));
        }
    }

    fn namespaces(&mut self, spec: &mut ContainerSpec) {
        if !matches!(spec.ipc, IpcMode::Private | IpcMode::Shareable) {
            let reason = format!("a container with ipc {} has no private /dev/shm", spec.ipc);
            self.discard(Setting::ShmSize, &mut spec.shm_size, &reason);
        }
        if let Some(name) = spec.sysctls.remove("kernel.domainname") {
            // The runtime sets this sysctl only through the `domainname` field.
            spec.domainname = Some(name);
        }
    }
}

/// Returns the reason why the limits of a cgroup controller have no effect, if it is unavailable.
fn missing_controller(name: &str, host: &HostInfo) -> Option<String> {
    (!host.controllers.contains(name)).then(|| match host.cgroup_access {
        CgroupAccess::All => format!("this kernel has no {name} cgroup controller"),
        _ => NOT_DELEGATED.to_owned(),
    })
}
