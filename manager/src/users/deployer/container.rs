//! The container settings that a deployer may use. Every struct is destructured without `..`, so that a new field does
//! not compile until it has a rule.

use model::confinement::metadata_prefixes;
use model::file_tree::DIRECTORY_MODE;
use model::{
    CgroupnsMode, ContainerSpec, GroupMember, Hook, HostAddress, HostEntry, IpcMode, Limits, LogConfig, LogDriver,
    Mount, MountSource, NamespaceMode, PidMode, Resources, SeccompProfile, SecurityOptions, TaskGroup, UsernsMode,
    VolumeSpec,
};

use super::ownership::check_labels;
use super::{Forbidden, Verdict, forbid};

/// The default capabilities that a hardened service may add back after it has dropped all capabilities.
const RESTORABLE_CAPABILITIES: [&str; 8] =
    ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "SETGID", "SETUID"];

/// Checks that the main container and the members of `group` stay within the default isolation. They may share
/// namespaces, because there `service:KEY` can only name a container of the task. In `volumes_from` it can name others.
pub fn check_group(main: &ContainerSpec, group: &TaskGroup, stack: &str) -> Verdict {
    if group.is_empty() {
        return check(main, stack);
    }

    check_each(main, group, |spec| {
        let mut alone = spec.clone();
        alone.stop_sharing_with(|_| true);
        check(&ContainerSpec { mounts: spec.mounts.clone(), ..alone }, stack)
    })
}

/// Applies `rule` to each container, and names the member that breaks it.
pub fn check_each(main: &ContainerSpec, group: &TaskGroup, rule: impl Fn(&ContainerSpec) -> Verdict) -> Verdict {
    rule(main)?;

    let TaskGroup { before, after, awaits_main_health: _, stops_together: _ } = group;
    before.iter().chain(after).try_for_each(|member| {
        let GroupMember { container, name: _, role: _, is_health_awaited: _ } = member;
        rule(container).map_err(|it| Forbidden { text: format!("{} in {}", it.text, member.describe()), ..it })
    })
}

/// Checks that a container of `stack` stays within the default isolation.
pub fn check(spec: &ContainerSpec, stack: &str) -> Verdict {
    #[rustfmt::skip]
    let ContainerSpec {
        // The node keeps a probe inside the container's network namespace, and limits its rate.
        probes: _,
        // These act only inside the container. An image can get the systemd mode through detection anyway.
        image: _, entrypoint: _, command: _, env: _, unset_env: _, working_dir: _, user: _, group_add: _, hostname: _,
        domainname: _, tty: _, open_stdin: _, stop_signal: _, stop_grace_period: _, read_only: _, healthcheck: _,
        dns: _, dns_search: _, dns_options: _, shm_size: _, restart: _, exposed: _, init: _, systemd: _,
        labels, annotations, privileged, cap_add, cap_drop, security, mounts, secrets, configs, extra_hosts, sysctls,
        ulimits, devices, device_requests, resources, device_cgroup_rules, pid, ipc, uts, userns, cgroupns,
        cgroup_parent, runtime, oom_score_adj, log, post_start, pre_stop,
        // The node bounds the expansion, and changes the group only of volumes that the container can write to.
        expand: _, fs_group: _, non_root: _, fresh_root: _,
    } = spec;

    let mut files = secrets.iter().map(|it| &it.file).chain(configs.iter().map(|it| &it.file));
    let is_priority = |name: &String| ["rtprio", "nice"].iter().any(|it| name.to_ascii_lowercase().ends_with(it));
    forbid([
        (*privileged, "privileged", "privileged mode"),
        (adds_capabilities(cap_add, cap_drop), "cap_add", "added capabilities (cap_add)"),
        (
            !devices.is_empty() || !device_requests.is_empty() || !device_cgroup_rules.is_empty(),
            "devices,gpus,device_cgroup_rules,deploy.resources.reservations.devices",
            "devices",
        ),
        (*pid != PidMode::Private, "pid", "the PID namespace of the host or another container"),
        (
            !matches!(ipc, IpcMode::Private | IpcMode::None | IpcMode::Shareable),
            "ipc",
            "the IPC namespace of the host or another container",
        ),
        (*uts != NamespaceMode::Private, "uts", "the host's UTS namespace"),
        (*userns == UsernsMode::Host, "userns_mode", "the host's user namespace"),
        (*cgroupns == CgroupnsMode::Host, "cgroup", "the host's cgroup namespace"),
        (cgroup_parent.is_some(), "cgroup_parent", "cgroup_parent"),
        (runtime.is_some(), "runtime", "another runtime"),
        // Some runtimes take hooks and systemd properties from annotations.
        (!annotations.is_empty(), "annotations", "annotations"),
        (oom_score_adj.is_some_and(|score| score < 0), "oom_score_adj", "a negative oom_score_adj"),
        (ulimits.keys().any(is_priority), "ulimits", "the ulimits rtprio and nice"),
        (
            !sysctls.keys().all(|name| is_namespaced_sysctl(name)),
            "sysctls",
            "sysctls outside the network and IPC namespaces",
        ),
        (extra_hosts.iter().any(opens_host), "extra_hosts", "host-gateway or a cloud metadata address in extra_hosts"),
        (post_start.iter().chain(pre_stop).any(is_privileged), "post_start,pre_stop", "privileged hooks"),
        (
            files.any(|file| (file.mode & !DIRECTORY_MODE) > 0o777),
            "secrets,configs",
            "a secret or config with a mode above 0777",
        ),
    ])?;

    check_labels(labels, stack)?;
    check_security(security)?;
    check_resources(resources)?;
    check_logging(log)?;
    mounts.iter().try_for_each(|mount| check_mount(mount, stack))
}

fn adds_capabilities(added: &[String], dropped: &[String]) -> bool {
    let drops_all = dropped.iter().any(|name| name.eq_ignore_ascii_case("ALL"));
    let is_restored =
        |name: &String| drops_all && RESTORABLE_CAPABILITIES.contains(&model::capability::normalize(name).as_str());
    !added.iter().all(is_restored)
}

/// The node has the exact list. This check rejects the request before it stops a task.
fn is_namespaced_sysctl(name: &str) -> bool {
    let prefixes = ["net.", "fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"];
    prefixes.iter().any(|prefix| name.starts_with(prefix)) && !name.contains('/') && !name.contains("..")
}

/// Returns whether the entry makes the node's firewall open the host's ports or the machine's cloud credentials.
fn opens_host(HostEntry { host: _, address }: &HostEntry) -> bool {
    match address {
        HostAddress::HostGateway => true,
        HostAddress::Ip(address) => metadata_prefixes(address.is_ipv4()).any(|prefix| prefix.contains(*address)),
    }
}

fn is_privileged(Hook { privileged, command: _, builtin: _, user: _, working_dir: _, env: _ }: &Hook) -> bool {
    *privileged
}

fn check_security(options: &SecurityOptions) -> Verdict {
    let SecurityOptions {
        seccomp,
        apparmor,
        labels,
        systempaths_unconfined,
        writable_cgroups,
        masked_paths,
        read_only_paths,
        no_new_privileges: _,
    } = options;
    forbid([
        (*seccomp != SeccompProfile::Default, "security_opt", "the security option seccomp"),
        (apparmor.is_some(), "security_opt", "the security option apparmor"),
        (!labels.is_empty(), "security_opt", "the security option label"),
        (*systempaths_unconfined, "security_opt", "the security option systempaths"),
        (masked_paths.is_some() || read_only_paths.is_some(), "security_opt", "a list of masked or read-only paths"),
        (*writable_cgroups, "security_opt", "the security option writable-cgroups"),
    ])
}

fn check_resources(Resources { limits, reservations: _ }: &Resources) -> Verdict {
    #[rustfmt::skip]
    let Limits {
        nano_cpus: _, cpu_shares: _, cpuset: _, memory: _, memory_swap: _, pids: _, cpu_period: _, cpu_quota: _,
        cpuset_mems: _, memory_swappiness: _, block_io: _, cpu_rt_period, cpu_rt_runtime, oom_kill_disable,
    } = limits;
    forbid([
        (cpu_rt_period.is_some() || cpu_rt_runtime.is_some(), "cpu_rt_runtime,cpu_rt_period", "real-time scheduling"),
        (*oom_kill_disable, "oom_kill_disable", "oom_kill_disable"),
    ])
}

/// A remote driver runs as root on the host, where it would connect to any socket and read any TLS key. The node's
/// default driver may be a remote one, so its options are restricted too.
fn check_logging(LogConfig { driver, options }: &LogConfig) -> Verdict {
    const OPTIONS: [&str; 10] = [
        "max-size",
        "max-file",
        "compress",
        "mode",
        "max-buffer-size",
        "tag",
        "labels",
        "labels-regex",
        "env",
        "env-regex",
    ];
    if !matches!(driver, LogDriver::Default | LogDriver::JsonFile | LogDriver::Local | LogDriver::None) {
        return Err(Forbidden::new("logging.driver", format!("the logging driver {}", driver.name())));
    }

    // The daemon compiles these, and a few bytes of a pattern can take milliseconds.
    let is_long_pattern = |(option, value): (&String, &String)| option.ends_with("-regex") && value.len() > 255;
    forbid([(options.iter().any(is_long_pattern), "logging.options", "a logging pattern of more than 255 bytes")])?;
    let other = options.keys().find(|option| !OPTIONS.contains(&option.as_str()));
    other.map_or(Ok(()), |option| Err(Forbidden::entry("logging.options", "the logging option", option)))
}

fn check_mount(Mount { source, target: _, read_only: _ }: &Mount, stack: &str) -> Verdict {
    match source {
        // This includes the API sockets.
        MountSource::Bind { path, .. } => Err(Forbidden::entry("volumes", "a bind mount of the host path", path)),
        MountSource::VolumesOf { .. } => Err(Forbidden::new("volumes_from", "volumes_from")),
        MountSource::Image { image: _, id, subpath: _ } => forbid([(id.is_some(), "volumes", "an image mount by ID")]),
        MountSource::Scratch { name: _, memory: _, size: _, subpath: _ } => Ok(()),
        MountSource::Tmpfs { options, size: _, mode: _, long_syntax: _ } => {
            let is_unsafe = |it: &&String| !model::is_tmpfs_option(it) || *it == "dev" || it.ends_with("shared");
            let found = options.iter().find(is_unsafe);
            found.map_or(Ok(()), |option| Err(Forbidden::entry("tmpfs,volumes", "the tmpfs option", option)))
        }
        MountSource::Volume {
            name: _,
            spec: VolumeSpec { labels, driver, driver_opts, external: _, create_subpath: _ },
            no_copy: _,
            subpath: _,
        } => {
            forbid([(driver.is_some(), "volumes", "a volume plugin (driver), which can reach the data of others")])?;
            forbid([(
                !driver_opts.is_empty(),
                "volumes",
                "volume driver options (driver_opts), which can mount host paths",
            )])?;
            check_labels(labels, stack).map_err(|label| Forbidden { attributes: "volumes", ..label })
        }
    }
}
