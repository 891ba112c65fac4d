//! Converts the settings of a new container, except for its networks and ports. Pure.

use std::collections::BTreeSet;
use std::path::Path;

use model::{ContainerSpec, LogDriver, Mount, MountSource, Reservations, SecurityOptions, clean_container_path};
use serde::de::IgnoredAny;

use super::request_network;
use super::resources::{self, device, device_request};
use crate::parse::fields::{environment, healthcheck, non_zero, optional, ulimits};
use crate::parse::value_error::{ValueError, invalid};
use crate::parse::{extra_host, grace_period, mount, mounts};
use crate::types::{ContainerCreate, HostConfig, LogConfig};

/// Converts a request to a spec. Every field is listed, so that a new one cannot be forgotten.
pub fn spec(body: ContainerCreate, warnings: &mut Vec<String>) -> Result<ContainerSpec, ValueError> {
    let host = body.host_config;
    let has_shell = body.shell.is_some_and(|shell| !shell.is_empty());
    warnings.extend(resources::discarded(&[("OnBuild", !body.on_build.is_empty()), ("Shell", has_shell)]));
    check_supported(&host)?;

    let mounts = all_mounts(&host, body.volumes.keys())?;
    check_volume_driver(&host.volume_driver, &mounts, warnings)?;
    let (env, unset_env) = environment(&body.env)?;

    // Docker ignores Podman's modes, such as `keep-id`.
    let userns = optional("user namespace mode", &host.userns_mode);
    warnings.extend(resources::discarded(&[("Cgroup", !host.cgroup.is_empty()), ("UsernsMode", userns.is_err())]));
    let security = security(&host, warnings)?;
    let given = host.resources;
    let reservations = Reservations { memory: given.memory_reservation, ..Reservations::default() };
    let extra_hosts = host.extra_hosts.iter().flatten().map(|entry| extra_host(entry));

    Ok(ContainerSpec {
        image: non_zero(body.image).ok_or("invalid reference format: no image specified")?,
        entrypoint: body.entrypoint.map(|args| if args == [""] { Vec::new() } else { args }),
        command: body.cmd.and_then(non_zero),
        env,
        unset_env,
        working_dir: non_zero(body.working_dir),
        user: non_zero(body.user),
        hostname: non_zero(body.hostname),
        domainname: non_zero(body.domainname),
        labels: body.labels,
        tty: body.tty,
        open_stdin: body.open_stdin,
        stop_signal: non_zero(body.stop_signal),
        stop_grace_period: body.stop_timeout.map(grace_period),
        healthcheck: healthcheck(body.healthcheck)?,
        exposed: request_network::exposed(body.exposed_ports.keys())?,
        mounts,
        group_add: host.group_add.unwrap_or_default(),
        annotations: host.annotations,
        read_only: host.readonly_rootfs,
        privileged: host.privileged,
        cap_add: host.cap_add.unwrap_or_default(),
        cap_drop: host.cap_drop.unwrap_or_default(),
        security,
        extra_hosts: extra_hosts.collect::<Result<_, _>>().map_err(invalid("ExtraHosts"))?,
        dns: host.dns.unwrap_or_default(),
        dns_search: host.dns_search.unwrap_or_default(),
        dns_options: host.dns_options.unwrap_or_default(),
        sysctls: host.sysctls,
        shm_size: non_zero(host.shm_size),
        resources: model::Resources { limits: resources::limits(&given, warnings)?, reservations },
        ulimits: ulimits(given.ulimits.unwrap_or_default()),
        devices: given.devices.into_iter().flatten().map(device).collect(),
        device_requests: given.device_requests.into_iter().flatten().map(|it| device_request(it, warnings)).collect(),
        device_cgroup_rules: given.device_cgroup_rules.unwrap_or_default(),
        pid: optional("PID mode", &host.pid_mode)?.unwrap_or_default(),
        ipc: optional("IPC mode", &host.ipc_mode)?.unwrap_or_default(),
        uts: optional("UTS mode", &host.uts_mode)?.unwrap_or_default(),
        userns: userns.ok().flatten().unwrap_or_default(),
        cgroupns: optional("cgroup namespace mode", &host.cgroupns_mode)?.unwrap_or_default(),
        cgroup_parent: non_zero(given.cgroup_parent),
        runtime: non_zero(host.runtime),
        oom_score_adj: non_zero(host.oom_score_adj),
        restart: resources::restart(&host.restart_policy)?,
        log: log(host.log_config)?,
        init: host.init,
        systemd: optional("systemd mode", &host.systemd)?.unwrap_or_default(),
        secrets: Vec::new(),
        configs: Vec::new(),
        post_start: Vec::new(),
        pre_stop: Vec::new(),
    })
}

fn check_supported(host: &HostConfig) -> Result<(), ValueError> {
    if !host.storage_opt.is_empty() {
        return Err("StorageOpt is not supported: limit the size of a tmpfs mount or a volume instead".into());
    }
    if !host.isolation.is_empty() && !host.isolation.eq_ignore_ascii_case("default") {
        return Err(format!("invalid isolation '{}' on linux", host.isolation).into());
    }
    Ok(())
}

/// Rejects a volume plugin if the request has volumes, whose data would be stored in the wrong place.
fn check_volume_driver(driver: &str, all: &[Mount], warnings: &mut Vec<String>) -> Result<(), ValueError> {
    let Err(error) = mounts::check_driver(driver) else { return Ok(()) };
    if all.iter().any(|mount| matches!(mount.source, MountSource::Volume { .. })) {
        return Err(error);
    }
    warnings.push(error.to_string());
    Ok(())
}

fn log(LogConfig { kind, config }: LogConfig) -> Result<model::LogConfig, ValueError> {
    let driver = match kind.as_str() {
        "" => LogDriver::Default,
        // Clients compare the whole message.
        name => LogDriver::parse(name).map_err(|_| format!("logger: no log driver named '{name}' is registered"))?,
    };
    Ok(model::LogConfig { driver, options: if driver == LogDriver::None { Default::default() } else { config } })
}

fn security(host: &HostConfig, warnings: &mut Vec<String>) -> Result<SecurityOptions, ValueError> {
    let mut security = SecurityOptions::default();
    for option in host.security_opt.iter().flatten() {
        // The client has replaced the path of a seccomp profile with its content.
        let profile = |json: &str| match serde_json::from_str::<IgnoredAny>(json) {
            Ok(_) => Ok(json.to_owned()),
            Err(error) => Err(format!("the seccomp profile is not JSON: {error}")),
        };
        security.add(option, profile).map_err(invalid(&format!("SecurityOpt {option:.100}")))?;
    }

    let lists = [
        ("MaskedPaths", &host.masked_paths, &model::MASKED_PATHS[..]),
        ("ReadonlyPaths", &host.readonly_paths, &model::READ_ONLY_PATHS[..]),
    ];

    // Clients send `systempaths=unconfined` as two empty lists.
    if lists.iter().all(|(_, given, _)| given.as_ref().is_some_and(Vec::is_empty)) {
        return Ok(SecurityOptions { systempaths_unconfined: true, ..security });
    }

    for (field, given, defaults) in lists {
        let Some(given) = given else { continue };
        if let Some(path) = given.iter().find(|path| !defaults.contains(&path.as_str())) {
            return Err(format!("{field} cannot add {path} to the default paths: use a read-only mount").into());
        }
        if given.len() < defaults.len() {
            warnings.push(format!("{field} cannot omit individual paths, so all default paths apply"));
        }
    }
    Ok(security)
}

/// Returns the mounts of `host`, and an anonymous volume for each of `volumes` at which nothing else is mounted.
fn all_mounts<'a>(host: &HostConfig, volumes: impl Iterator<Item = &'a String>) -> Result<Vec<Mount>, ValueError> {
    let binds =
        host.binds.iter().flatten().map(|text| bind(text).map_err(invalid(&format!("volume specification: '{text}'"))));
    let tmpfs = host.tmpfs.0.iter().map(|(target, options)| mounts::tmpfs(&format!("{target}:{options}")));
    let mut all = binds.chain(host.mounts.iter().cloned().map(mount)).chain(tmpfs).collect::<Result<Vec<_>, _>>()?;
    let mut targets = BTreeSet::new();
    if let Some(repeated) = all.iter().find(|mount| !targets.insert(clean_container_path(&mount.target))) {
        return Err(format!("Duplicate mount point: {}", repeated.target).into());
    }

    for target in volumes.map(|path| clean_container_path(path)).filter(|path| targets.insert(path.clone())) {
        let target = mounts::checked_target(&target).map_err(invalid("Volumes"))?;
        all.push(Mount { target, read_only: false, source: mounts::volume_by_name(None)? });
    }

    for source in host.volumes_from.iter().flatten() {
        all.push(mounts::volumes_from(source).map_err(invalid("VolumesFrom"))?);
    }
    Ok(all)
}

fn bind(text: &str) -> Result<Mount, ValueError> {
    if text.starts_with(['.', '~']) {
        return Err("the source must be a volume name or an absolute path".into());
    }
    mounts::volume(text, Path::new("/"))
}
