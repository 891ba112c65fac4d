//! The rules for a container spec that hold on every host. Managers and agents both apply them.

use crate::{
    ContainerSpec, DeviceCgroupRule, Healthcheck, IpcMode, Limits, LogError, MountSource, NamespaceMode, NetworkMode,
    Resources, SeccompProfile, Setting, SettingError, Ulimit, capability, clean_container_path, format_cpus, port,
    signal, user,
};

type Result<T> = std::result::Result<T, SettingError>;

/// The maximum hostname length on Linux, in bytes (sethostname(2)).
const HOST_NAME_MAX: usize = 64;

/// The resources of setrlimit(2), in the order of their numbers on x86_64 and aarch64.
pub const ULIMITS: [&str; 16] = [
    "cpu",
    "fsize",
    "data",
    "stack",
    "core",
    "rss",
    "nproc",
    "nofile",
    "memlock",
    "as",
    "locks",
    "sigpending",
    "msgqueue",
    "nice",
    "rtprio",
    "rttime",
];

/// The highest value that Linux accepts for `fs.nr_open`.
const NR_OPEN_MAX: u64 = 2_147_483_584;

/// The files in `/proc` that may be replaced, as in runc. lxcfs emulates most of them.
const REPLACEABLE_PROC_FILES: [&str; 11] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
];

impl ContainerSpec {
    /// Checks the settings whose validity does not depend on the host. Empty strings count as unset.
    ///
    /// # Errors
    /// Returns the first setting that no node could apply.
    pub fn validate(&self, network: &NetworkMode) -> Result<()> {
        for name in self.cap_add.iter().chain(&self.cap_drop) {
            capability::parse(name)?;
        }
        for (name, limit) in &self.ulimits {
            ulimit(name, limit)?;
        }
        for rule in &self.device_cgroup_rules {
            DeviceCgroupRule::parse(rule)?;
        }
        if let Some(text) = self.exposed.iter().find(|text| port::parse_single(text).is_none()) {
            return Err(SettingError::new(Setting::ExposedPort, text, "expected PORT/PROTOCOL such as 80/tcp"));
        }

        memory(&self.resources)?;
        cpu(&self.resources.limits)?;
        process(self)?;
        self.healthcheck.as_ref().map_or(Ok(()), healthcheck)?;
        for (kind, probe) in &self.probes {
            probe.validate(*kind).map_err(|reason| SettingError::new(Setting::Probe, kind, reason))?;
        }
        for hook in self.post_start.iter().chain(&self.pre_stop).filter_map(|hook| hook.builtin.as_ref()) {
            hook.validate().map_err(|reason| SettingError::new(Setting::Hook, hook.attribute(), reason))?;
        }

        host_names(self)?;
        shared_network(self, network)?;
        sysctls(self, network)?;
        self.cgroup_parent.as_deref().map_or(Ok(()), cgroup_parent)?;
        self.log.check().map_err(|error| log_error(&error))?;
        mounts(self)
    }

    /// Checks a service's spec like [`validate`](Self::validate), but skips values with templates, which only the node
    /// can expand.
    ///
    /// # Errors
    /// Returns the first setting that no node could apply.
    pub fn validate_unexpanded(&self, network: &NetworkMode) -> Result<()> {
        let mut literal = self.clone();
        literal.hostname.take_if(|name| name.contains("{{"));
        literal.mounts.retain(|mount| !mount.target.contains("{{"));
        literal.mounts.retain(|it| !matches!(&it.source, MountSource::Bind { path, .. } if path.starts_with("{{")));
        literal.validate(network)
    }
}

fn ulimit(name: &str, limit: &Ulimit) -> Result<()> {
    let (soft, hard) = limit.bounds();
    let reason = if !ULIMITS.contains(&name) {
        "unknown ulimit name"
    } else if limit.soft.min(limit.hard) < -1 {
        "a limit must be non-negative, or -1 for unlimited"
    } else if soft > hard {
        "the soft limit exceeds the hard limit"
    } else if name == "nofile" && hard > NR_OPEN_MAX {
        "a limit above fs.nr_open is not permitted: use a number such as 1048576"
    } else {
        return Ok(());
    };
    Err(SettingError::new(Setting::Ulimit, name, reason))
}

fn memory(resources: &Resources) -> Result<()> {
    let Some(limit) = resources.limits.memory.filter(|limit| *limit > 0) else { return Ok(()) };
    if limit < Limits::MEMORY_MIN {
        return Err(SettingError::new(Setting::Memory, limit, "the minimum is 6 MiB"));
    }

    let reserved = resources.reservations.memory;
    if reserved > limit {
        let reason = "the reservation exceeds the memory limit";
        return Err(SettingError::new(Setting::MemoryReservation, reserved, reason));
    }
    Ok(())
}

fn cpu(limits: &Limits) -> Result<()> {
    let period = limits.cpu_period.filter(|period| *period > 0);
    let quota = limits.cpu_quota.filter(|quota| *quota > 0);
    if let Some(nano_cpus) = limits.nano_cpus.filter(|nano_cpus| *nano_cpus > 0) {
        if period.is_some() || quota.is_some() {
            let reason = "cpus conflicts with cpu_period and cpu_quota: set only one of them";
            return Err(SettingError::new(Setting::Cpus, format_cpus(nano_cpus), reason));
        }
        if nano_cpus < 10_000_000 {
            return Err(SettingError::new(Setting::Cpus, format_cpus(nano_cpus), "the minimum is 0.01 CPUs"));
        }
    }

    if let Some(period) = period.filter(|period| !(1000..=1_000_000).contains(period)) {
        let reason = "expected a value from 1000 to 1000000 microseconds";
        return Err(SettingError::new(Setting::CpuPeriod, period, reason));
    }
    if let Some(quota) = quota.filter(|quota| *quota < 1000) {
        let reason = "the minimum is 1000 microseconds, or -1 for no limit";
        return Err(SettingError::new(Setting::CpuQuota, quota, reason));
    }
    Ok(())
}

fn ids<'a>(setting: Setting, values: impl IntoIterator<Item = &'a String>) -> Result<()> {
    values.into_iter().try_for_each(|id| user::check_ids(id).map_err(|reason| SettingError::new(setting, id, reason)))
}

fn process(spec: &ContainerSpec) -> Result<()> {
    ids(Setting::User, &spec.user)?;
    ids(Setting::Group, &spec.group_add)?;
    ids(Setting::Group, &spec.fs_group.map(|gid| gid.to_string()))?;

    let is_root = |user: &&str| matches!(user.split(':').next(), Some("0" | "root"));
    if let Some(user) = spec.user.as_deref().filter(is_root).filter(|_| spec.non_root) {
        return Err(SettingError::new(Setting::User, user, "x-orca-non-root forbids root; choose another user"));
    }

    if let Some(path) = spec.working_dir.as_deref().filter(|path| !path.is_empty() && !path.starts_with('/')) {
        return Err(SettingError::new(Setting::WorkingDirectory, path, "it needs to be an absolute path"));
    }

    if let Some(text) = spec.stop_signal.as_deref().filter(|text| !text.is_empty() && signal::parse(text).is_none()) {
        let reason = "use a name such as SIGTERM or a number from 1 to 64";
        return Err(SettingError::new(Setting::StopSignal, format!("{text:.40}"), reason));
    }

    if let SeccompProfile::Custom(profile) = &spec.security.seccomp
        && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(profile)
    {
        let reason = format!("the seccomp profile is not JSON: {error}");
        return Err(SettingError::new(Setting::SeccompProfile, format!("{profile:.60}"), reason));
    }

    if let Some(score) = spec.oom_score_adj.filter(|score| !(-1000..=1000).contains(score)) {
        return Err(SettingError::new(Setting::OomScoreAdj, score, "expected a value from -1000 to 1000"));
    }
    Ok(())
}

fn host_names(spec: &ContainerSpec) -> Result<()> {
    for (setting, name) in [(Setting::Hostname, &spec.hostname), (Setting::Domainname, &spec.domainname)] {
        let Some(name) = name.as_deref().filter(|name| !name.is_empty()) else { continue };
        if spec.uts == NamespaceMode::Host {
            let reason = "this option cannot be combined with the host's UTS namespace";
            return Err(SettingError::new(setting, name, reason));
        }

        if name.len() > HOST_NAME_MAX {
            let reason = format!("it has {} bytes, but Linux allows at most {HOST_NAME_MAX}", name.len());
            return Err(SettingError::new(setting, name.chars().take(HOST_NAME_MAX).collect::<String>(), reason));
        }
    }
    Ok(())
}

fn shared_network(spec: &ContainerSpec, network: &NetworkMode) -> Result<()> {
    let own = [
        (Setting::Hostname, spec.hostname.clone().filter(|name| !name.is_empty())),
        (Setting::ExtraHosts, spec.extra_hosts.first().map(|entry| entry.host.clone())),
        (Setting::Dns, spec.dns.first().map(ToString::to_string)),
    ];

    let reason = "a container that shares another container's network cannot set this option: \
                  this setting comes from the container whose network is shared";
    match own.into_iter().find_map(|(setting, value)| Some((setting, value?))) {
        Some((setting, value)) if network.is_shared() => Err(SettingError::new(setting, value, reason)),
        _ => Ok(()),
    }
}

fn log_error(error: &LogError) -> SettingError {
    let (LogError::Driver(name) | LogError::Option { option: name, .. } | LogError::Value { option: name, .. }) = error;
    SettingError::new(Setting::LogOption, name, error.to_string())
}

fn healthcheck(check: &Healthcheck) -> Result<()> {
    let durations = [
        (Setting::HealthCheckInterval, check.interval),
        (Setting::HealthCheckTimeout, check.timeout),
        (Setting::HealthCheckStartPeriod, check.start_period),
        (Setting::HealthCheckStartInterval, check.start_interval),
    ];

    for (key, duration) in durations {
        if let Some(nanos @ 1..1_000_000) = duration.map(|duration| duration.as_nanos()) {
            return Err(SettingError::new(key, format!("{nanos}ns"), "the minimum is 1ms"));
        }
    }
    Ok(())
}

/// The sysctls that belong to the IPC namespace, which a container may set without affecting the host.
const IPC_SYSCTLS: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
];

fn sysctls(spec: &ContainerSpec, network: &NetworkMode) -> Result<()> {
    for name in spec.sysctls.keys() {
        let dotted = name.replace('/', ".");
        let is_ipc = IPC_SYSCTLS.contains(&dotted.as_str()) || dotted.starts_with("fs.mqueue.");
        let is_net = dotted.starts_with("net.");
        let escapes = crate::sysctl::path(name).split('/').any(|part| part == "..");
        if is_ipc && !matches!(spec.ipc, IpcMode::Private | IpcMode::None | IpcMode::Shareable) {
            return Err(SettingError::new(
                Setting::Sysctl,
                name,
                format!("with ipc {} this sysctl would change a shared IPC namespace", spec.ipc),
            ));
        }

        if is_net && *network == NetworkMode::Host {
            return Err(SettingError::new(
                Setting::Sysctl,
                name,
                "with host networking this sysctl would change the host's setting",
            ));
        }

        if escapes || !is_ipc && !is_net && name != "kernel.domainname" {
            return Err(SettingError::new(
                Setting::Sysctl,
                name,
                "this sysctl is not namespaced and would affect the whole host",
            ));
        }
    }
    Ok(())
}

/// Checks that `parent` has no `.` or `..` components.
fn cgroup_parent(parent: &str) -> Result<()> {
    if parent.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(SettingError::new(
            Setting::CgroupParent,
            parent,
            "expected a cgroup path without . or .. components",
        ));
    }
    Ok(())
}

fn mounts(spec: &ContainerSpec) -> Result<()> {
    for mount in &spec.mounts {
        let setting = match &mount.source {
            MountSource::VolumesOf { .. } => continue,
            MountSource::Bind { path, .. } if !path.starts_with('/') => {
                return Err(SettingError::new(Setting::BindSource, path, "the source must be an absolute path"));
            }
            MountSource::Tmpfs { long_syntax: false, .. } => Setting::TmpfsTarget,
            _ => Setting::MountTarget,
        };
        mount_target(setting, &mount.target, Some(&mount.source))?;
        super::scratch::validate(&mount.source)?;
    }

    spec.secrets.iter().filter_map(crate::SecretFile::variable).try_for_each(crate::variables::validate_name)?;

    let secrets = spec.secrets.iter().filter(|secret| secret.variable().is_none());
    let secrets = secrets.map(|secret| (Setting::Secrets, &secret.file));
    let configs = spec.configs.iter().map(|config| (Setting::Configs, &config.file));
    for (setting, file) in secrets.chain(configs) {
        mount_target(setting, &file.path, None)?;
        ids(Setting::Owner, [&file.uid, &file.gid])?;
    }
    Ok(())
}

fn mount_target(setting: Setting, target: &str, source: Option<&MountSource>) -> Result<()> {
    if !target.starts_with('/') {
        return Err(SettingError::new(setting, target, "the target must be an absolute path"));
    }

    // Only the node knows what a host path or a volume contains.
    let is_bind = matches!(source, Some(MountSource::Bind { .. }));
    let is_volume = matches!(source, Some(MountSource::Volume { .. }));
    let violation = mount_target_violation(&clean_container_path(target), || is_bind || is_volume, || is_bind);
    violation.map_or(Ok(()), |reason| Err(SettingError::new(setting, target, reason)))
}

/// Returns the rule that a mount on the clean path `target` would violate, if any. The predicates describe the mount's
/// source. The runtime calls this again after it has resolved the symlinks in the target.
pub fn mount_target_violation(
    target: &str,
    is_procfs: impl FnOnce() -> bool,
    is_null_device: impl FnOnce() -> bool,
) -> Option<&'static str> {
    let (allowed, rule) = match target {
        "/" => (false, "the target must not be the root directory (/)"),
        // CVE-2019-16884: security labels would be written to ordinary files.
        "/proc" => (is_procfs(), "only procfs can be mounted on /proc"),
        _ if target.starts_with("/proc/") => (REPLACEABLE_PROC_FILES.contains(&target), "it is inside /proc"),
        // CVE-2025-31133: paths are masked by mounting /dev/null on them.
        "/dev/null" => (is_null_device(), "only the null device can be mounted there"),
        _ => return None,
    };
    (!allowed).then_some(rule)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigFile, FileTarget, Mount};

    fn tmpfs(target: &str) -> Mount {
        let source = MountSource::Tmpfs { size: None, mode: None, options: Vec::new(), long_syntax: false };
        Mount { target: target.into(), read_only: false, source }
    }

    fn rejected(change: impl FnOnce(&mut ContainerSpec)) -> Option<Setting> {
        let mut spec = ContainerSpec::default();
        change(&mut spec);
        spec.validate_unexpanded(&NetworkMode::None).err().map(|error| error.setting)
    }

    #[test]
    fn settings_that_no_node_could_apply_are_rejected() {
        assert_eq!(rejected(|spec| spec.working_dir = Some("a".into())), Some(Setting::WorkingDirectory));
        assert_eq!(rejected(|spec| spec.cap_drop.push("FLY".into())), Some(Setting::Capability));
        assert_eq!(rejected(|spec| spec.resources.limits.nano_cpus = Some(9_999_999)), Some(Setting::Cpus));
        assert_eq!(rejected(|spec| spec.mounts.push(tmpfs("/a/.."))), Some(Setting::TmpfsTarget));
        assert_eq!(rejected(|spec| spec.mounts.push(tmpfs("/a/../proc/x"))), Some(Setting::TmpfsTarget));

        let file = FileTarget { path: "/".into(), uid: "0".into(), gid: "0".into(), mode: 0o444 };
        let config = ConfigFile { config: "motd".into(), id: None, template: false, file };
        assert_eq!(rejected(|spec| spec.configs.push(config)), Some(Setting::Configs));
    }

    #[test]
    fn mounts_are_rejected_unless_their_source_may_suit_the_target() {
        let bind = |path: &str, target: &str| {
            let (propagation, recursive) = Default::default();
            let source = MountSource::Bind { path: path.into(), create: false, propagation, recursive, relabel: None };
            rejected(|spec| spec.mounts.push(Mount { source, ..tmpfs(target) }))
        };

        for target in ["/proc/", "/dev/null"] {
            assert_eq!(rejected(|spec| spec.mounts.push(tmpfs(target))), Some(Setting::TmpfsTarget), "{target}");
        }
        for target in ["/proc", "/proc/meminfo", "/process", "/dev/null"] {
            assert_eq!(bind("/a", target), None, "{target}");
        }
        assert_eq!(bind("a", "/a"), Some(Setting::BindSource));
        assert_eq!(bind("{{.Service.Labels.path}}", "/a"), None);
    }

    #[test]
    fn malformed_ids_ports_and_device_rules_are_rejected() {
        assert_eq!(rejected(|spec| spec.user = Some("app:2147483647".into())), None);
        assert_eq!(rejected(|spec| spec.user = Some("app:2147483648".into())), Some(Setting::User));
        assert_eq!(rejected(|spec| spec.group_add.push("-1".into())), Some(Setting::Group));
        assert_eq!(rejected(|spec| spec.exposed.push("0/tcp".into())), Some(Setting::ExposedPort));
        assert_eq!(rejected(|spec| spec.device_cgroup_rules.push("x 1:* r".into())), Some(Setting::DeviceCgroupRule));
    }

    #[test]
    fn non_root_conflicts_with_the_root_user() {
        for (user, expected) in [("0:5", Some(Setting::User)), ("root", Some(Setting::User)), ("5:0", None)] {
            let spec = ContainerSpec { user: Some(user.into()), non_root: true, ..ContainerSpec::default() };
            assert_eq!(rejected(|it| *it = spec), expected, "{user}");
        }
    }

    #[test]
    fn secret_variables_need_a_valid_name() {
        let with = |name: &str| rejected(|spec| spec.secrets.push(crate::SecretFile::for_variable(name, "key")));
        assert_eq!(with("db.password"), None);
        assert_eq!(with("A=B"), Some(Setting::SecretVariable));
        assert_eq!(with(""), Some(Setting::SecretVariable));
    }

    #[test]
    fn invalid_log_option_keeps_its_wording() {
        let mut spec = ContainerSpec::default();
        spec.log.options.insert("colour".into(), "red".into());

        let error = spec.validate(&NetworkMode::None).unwrap_err();
        assert_eq!(error.value, "colour");
        assert_eq!(error.to_string(), spec.log.check().unwrap_err().to_string());
    }

    #[test]
    fn open_files_cannot_be_unlimited() {
        let nofile = |hard| rejected(|spec| spec.ulimits = [("nofile".into(), Ulimit { soft: 1, hard })].into());
        assert_eq!(nofile(1 << 30), None);
        assert_eq!(nofile(1 << 31), Some(Setting::Ulimit));
        assert_eq!(nofile(-1), Some(Setting::Ulimit));
    }

    #[test]
    fn seccomp_profile_must_be_json() {
        let mut spec = ContainerSpec::default();
        spec.security.seccomp = SeccompProfile::Custom("/etc/shadow".into());

        let error = spec.validate(&NetworkMode::None).unwrap_err();
        assert!(error.reason.contains("not JSON"), "{error}");
    }

    #[test]
    fn values_that_the_node_interprets_are_accepted() {
        assert_eq!(rejected(|spec| spec.sysctls = [("kernel.domainname".into(), "a".into())].into()), None);
        assert_eq!(rejected(|spec| spec.working_dir = Some(String::new())), None);
        assert_eq!(rejected(|spec| spec.stop_signal = Some(String::new())), None);
        assert_eq!(rejected(|spec| spec.ulimits = [("core".into(), Ulimit { soft: 1, hard: -1 })].into()), None);
        assert_eq!(rejected(|spec| spec.hostname = Some("{{.Task.Slot}}".repeat(5))), None);
        assert_eq!(rejected(|spec| spec.mounts.push(tmpfs("{{.Service.Labels.path}}"))), None);
    }
}
