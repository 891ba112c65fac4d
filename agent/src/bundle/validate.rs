//! Validates a container spec before anything is created. Errors name the option and its value.

use std::collections::BTreeSet;

use model::{CgroupnsMode, ContainerSpec, IpcMode, NetworkMode, PidMode, SeccompProfile, Setting};

use super::{
    CgroupAccess, EffectiveSpec, HostInfo, block_io, capabilities, invalid_spec, logging, resources, seccomp, userns,
};
use crate::{Error, Result};

/// Validates a container spec against the host before anything is created.
///
/// # Errors
/// Returns an error that names the invalid option and its value.
pub fn check(spec: &ContainerSpec, network: &NetworkMode, host: &HostInfo) -> Result<()> {
    undelegated_limits(spec, network, host)?;

    let spec = &EffectiveSpec::new(spec, host).spec;
    spec.validate(network)?;
    capabilities::resolve(spec, &host.capabilities)?;
    resources::resources(spec, &[], host, &block_io::placeholder_numbers(spec))?;
    oom_score(spec, host)?;
    logging::check(&spec.log)?;
    userns::check(spec, network, host)?;
    security(spec, host)?;
    systemd(spec, host)?;

    if let Some(runtime) = &spec.runtime {
        self::runtime(runtime, host)?;
    }
    Ok(())
}

/// Checks the limits as if their controllers were delegated. The container keeps them, so an invalid one would prevent
/// its start as soon as they are.
fn undelegated_limits(spec: &ContainerSpec, network: &NetworkMode, host: &HostInfo) -> Result<()> {
    if host.cgroup_access == CgroupAccess::All {
        return Ok(());
    }

    let delegated = HostInfo {
        cgroup_access: CgroupAccess::All,
        controllers: ["cpu", "cpuset", "io", "memory", "pids"].map(String::from).into(),
        swap_accounting: true,
        realtime_cpu: true,
        ..host.clone()
    };
    let spec = &EffectiveSpec::new(spec, &delegated).spec;
    spec.validate(network)?;
    resources::resources(spec, &[], &delegated, &block_io::placeholder_numbers(spec)).map(drop)
}

/// Checks that `oom_score_adj` can be set. A value below the daemon's own requires `CAP_SYS_RESOURCE`.
pub fn oom_score(spec: &ContainerSpec, host: &HostInfo) -> Result<()> {
    match spec.oom_score_adj {
        Some(wanted) if wanted < host.oom_score_adj && !host.capabilities.contains("SYS_RESOURCE") => {
            Err(Error::OomScore { wanted, current: host.oom_score_adj })
        }
        _ => Ok(()),
    }
}

/// Checks that the daemon's user namespace has `uid` and all of `gids`.
pub fn ids_exist(uid: u32, mut gids: impl Iterator<Item = u32>, host: &HostInfo) -> Result<()> {
    let Some(daemon) = &host.unprivileged else { return Ok(()) };
    let missing = |key: Setting, id: u32, file: &str| {
        let remedy = sys::userns::more_ids_remedy(id.into(), file);
        let reason = format!("the daemon's user namespace has no such ID; use a lower one, or {remedy}");
        Err(invalid_spec(key, id, reason))
    };

    if daemon.ids.uid(uid).is_none() {
        return missing(Setting::User, uid, "/etc/subuid");
    }
    gids.find(|gid| daemon.ids.gid(*gid).is_none()).map_or(Ok(()), |gid| missing(Setting::Group, gid, "/etc/subgid"))
}

/// Checks that a container with systemd can get its cgroups.
pub fn systemd(spec: &ContainerSpec, host: &HostInfo) -> Result<()> {
    if super::systemd::has_delegated_cgroup(spec) && host.cgroup_access == CgroupAccess::None {
        let remedy = host.cgroup_access.remedy(host.unified_cgroups).unwrap_or_default();
        let reason = format!("it needs a cgroup, and none is delegated to this user; {remedy}");
        return Err(invalid_spec(Setting::InitProcess, "systemd", reason));
    }

    if super::systemd::has_delegated_cgroup(spec) && !host.unified_cgroups && userns::id_map(spec, host).is_some() {
        let reason = "on cgroup v1, a container with remapped users gets no cgroups: run it with --userns host";
        return Err(invalid_spec(Setting::InitProcess, "systemd", reason));
    }
    Ok(())
}

fn security(spec: &ContainerSpec, host: &HostInfo) -> Result<()> {
    let security = &spec.security;
    for label in security.labels.iter().filter(|label| *label != "disable") {
        if !label.contains(':') {
            return Err(invalid_spec(Setting::Label, label, "expected disable or KEY:VALUE"));
        }
        // The label is embedded in mount options, so restrict its characters.
        if let Some(odd) = label.chars().find(|c| !c.is_ascii_alphanumeric() && !":._,-".contains(*c)) {
            return Err(invalid_spec(Setting::Label, label, format!("{odd:?} is not allowed in an SELinux label")));
        }
    }

    if security.writable_cgroups && !super::systemd::has_delegated_cgroup(spec) {
        let reason = match () {
            () if !host.unified_cgroups => {
                "this node uses cgroup v1, where the container could modify other containers' cgroups"
            }
            () if spec.cgroupns == CgroupnsMode::Host => {
                "in the host's cgroup namespace, the container could modify the host's cgroups"
            }
            () if userns::id_map(spec, host).is_some() => {
                "the remapped root user cannot write to the cgroup: run the container with --userns host"
            }
            () => "",
        };
        if !reason.is_empty() {
            return Err(invalid_spec(Setting::WritableCgroups, true, reason));
        }
    }

    if let SeccompProfile::Custom(profile) = &security.seccomp {
        let capabilities = capabilities::resolve(spec, &host.capabilities)?;
        let target =
            seccomp::Target { capabilities: &capabilities, architecture: &host.architecture, kernel: host.kernel };
        seccomp::filter(profile, target)?;
    }
    Ok(())
}

fn runtime(name: &str, host: &HostInfo) -> Result<()> {
    let runtimes = host.runtimes.read();
    if runtimes.contains_key(name) {
        return Ok(());
    }
    let known: BTreeSet<&str> = runtimes.keys().map(String::as_str).chain([super::BUILT_IN_RUNTIME]).collect();
    let known: Vec<&str> = known.into_iter().collect();
    let reason =
        format!("available runtimes: {}; register others with orca daemon --add-runtime NAME=PATH", known.join(", "));
    Err(invalid_spec(Setting::Runtime, name, reason))
}

/// Checks that the IPC namespace of container `name`, whose IPC mode is `owner_mode`, can be joined.
pub fn check_ipc_shareable(name: &str, owner_mode: &IpcMode) -> Result<()> {
    match owner_mode {
        IpcMode::Shareable | IpcMode::Host => Ok(()),
        _ => Err(invalid_spec(
            Setting::Ipc,
            format!("container:{name}"),
            "that container's IPC namespace is not shareable: run it with --ipc shareable",
        )),
    }
}

/// Returns the name of the container whose PID namespace `mode` joins, if any.
pub fn pid_namespace_owner(mode: &PidMode) -> Option<&str> {
    match mode {
        PidMode::Container(name) => Some(name),
        PidMode::Private | PidMode::Host => None,
    }
}

/// Returns the name of the container whose IPC namespace `mode` joins, if any.
pub fn ipc_namespace_owner(mode: &IpcMode) -> Option<&str> {
    match mode {
        IpcMode::Container(name) => Some(name),
        IpcMode::Private | IpcMode::None | IpcMode::Shareable | IpcMode::Host => None,
    }
}
