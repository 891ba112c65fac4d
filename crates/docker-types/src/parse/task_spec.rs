//! Converts the parts of Docker's task template to the model. Pure.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::{
    AttachmentSpec, ConfigFile, HostEntry, LogConfig, LogDriver, MountSource, Network, NetworkMode, RestartCondition,
    SeccompProfile, SecretFile, SecurityOptions,
};

use super::fields::{endpoint, environment, healthcheck, non_zero, swappiness, ulimits};
use super::value_error::{ValueError, invalid};
use super::values::extra_host;
use crate::types::{
    ConfigFileReference, ContainerSpec, Driver, EndpointSettings, FileTarget, Mount, NetworkAttachmentConfig,
    Placement, Platform, Privileges, ResourceRequirements, SecretReference, TaskRestartPolicy, TaskSpec,
};

type Result<T, E = ValueError> = std::result::Result<T, E>;

/// Converts a task's container. Every field of Docker's is listed, so that a new one cannot be forgotten.
pub(super) fn container(task: &TaskSpec, warnings: &mut Vec<String>) -> Result<model::ContainerSpec> {
    check_runtime(task)?;

    let ContainerSpec {
        image,
        labels,
        command,
        args,
        hostname,
        env,
        dir,
        user,
        groups,
        privileges,
        tty,
        open_stdin,
        read_only,
        mounts,
        stop_signal,
        stop_grace_period,
        healthcheck: health,
        hosts: host_lines,
        dns_config,
        secrets,
        configs,
        init,
        sysctls,
        capability_add,
        capability_drop,
        ulimits: limits,
        oom_score_adj,
        isolation: _,
    } = task.container_spec.clone();

    let (env, unset_env) = environment(&env)?;
    Ok(model::ContainerSpec {
        image: non_zero(image).ok_or("ContainerSpec: image reference must be provided")?,
        labels,
        entrypoint: non_zero(command),
        command: non_zero(args),
        hostname: non_zero(hostname),
        env,
        unset_env,
        working_dir: non_zero(dir),
        user: non_zero(user),
        group_add: groups,
        security: security(&privileges, warnings)?,
        tty,
        open_stdin,
        read_only,
        mounts: mounts.into_iter().map(mount).collect::<Result<_>>()?,
        stop_signal: non_zero(stop_signal),
        stop_grace_period: stop_grace_period.map(Duration::from_nanos),
        healthcheck: healthcheck(health)?,
        extra_hosts: hosts(&host_lines)?,
        dns: dns_config.nameservers,
        dns_search: dns_config.search,
        dns_options: dns_config.options,
        secrets: secrets.into_iter().map(secret).collect::<Result<_>>()?,
        configs: configs.into_iter().map(config).collect::<Result<_>>()?,
        init,
        sysctls,
        cap_add: capability_add,
        cap_drop: capability_drop,
        ulimits: ulimits(limits),
        oom_score_adj: oom_score_adj.and_then(non_zero),
        resources: resources(&task.resources, warnings)?,
        restart: restart_policy(&task.restart_policy)?,
        log: log(task.log_driver.clone().unwrap_or_default())?,
        // Docker's services lack the other settings.
        ..model::ContainerSpec::default()
    })
}

fn check_runtime(task: &TaskSpec) -> Result<()> {
    match (task.runtime.as_str(), task.container_spec.isolation.as_str()) {
        ("" | "container", "" | "default") => Ok(()),
        ("" | "container", other) => Err(format!("isolation {other:?} is not supported on Linux").into()),
        (other, _) => Err(format!("unsupported runtime type {other:?}: tasks can only be containers").into()),
    }
}

fn mount(given: Mount) -> Result<model::Mount> {
    match given.kind.as_str() {
        // An Orca extension that a client may have read from the service.
        "volumes-from" => Ok(model::Mount {
            target: given.target,
            read_only: given.read_only,
            source: MountSource::VolumesOf { container: given.source },
        }),
        "" => super::mount_object::mount(Mount { kind: "bind".into(), ..given }),
        _ => super::mount_object::mount(given),
    }
}

/// Parses lines in `hosts(5)` format.
fn hosts(lines: &[String]) -> Result<Vec<HostEntry>> {
    let mut entries = Vec::new();
    for line in lines {
        let parts = line.trim().split_once(char::is_whitespace);
        let (address, names) = parts.ok_or_else(|| format!("invalid Hosts entry {line:?}: expected ADDRESS NAME"))?;
        for name in names.split_whitespace() {
            entries.push(extra_host(&format!("{name}={address}")).map_err(invalid("Hosts"))?);
        }
    }
    Ok(entries)
}

// The managers resolve the IDs of secrets and configs from their names.
fn secret(given: SecretReference) -> Result<SecretFile> {
    let secret = non_zero(given.secret_name).ok_or("malformed secret reference: SecretName is missing")?;
    if let Some(name) = given.file.name.strip_prefix(model::variables::TARGET_PREFIX) {
        return Ok(SecretFile::for_variable(name, &secret));
    }
    Ok(SecretFile { secret, id: None, template: false, file: file(given.file, "/run/secrets/")? })
}

fn config(given: ConfigFileReference) -> Result<ConfigFile> {
    let config = non_zero(given.config_name).ok_or("malformed config reference: ConfigName is missing")?;
    Ok(ConfigFile { config, id: None, template: false, file: file(given.file, "/")? })
}

fn file(FileTarget { name, uid, gid, mode }: FileTarget, directory: &str) -> Result<model::FileTarget> {
    let name = non_zero(name).ok_or("malformed secret or config reference: File.Name is missing")?;
    let path = if name.starts_with('/') { name } else { format!("{directory}{name}") };
    let or_root = |id: String| non_zero(id).unwrap_or_else(|| "0".into());
    Ok(model::FileTarget { path, uid: or_root(uid), gid: or_root(gid), mode: mode & 0o7777 })
}

fn security(given: &Privileges, warnings: &mut Vec<String>) -> Result<SecurityOptions> {
    if given.credential_spec.values().any(|value| !value.is_empty()) {
        warnings.push("CredentialSpec has no effect: it only applies to Windows".into());
    }

    let context = &given.selinux_context;
    let parts = [("user", &context.user), ("role", &context.role), ("type", &context.kind), ("level", &context.level)];
    let labels = parts.iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| format!("{key}:{value}"));
    Ok(SecurityOptions {
        labels: if context.disable { vec!["disable".into()] } else { labels.collect() },
        seccomp: match given.seccomp.mode.as_str() {
            "" | "default" => SeccompProfile::Default,
            "unconfined" => SeccompProfile::Unconfined,
            "custom" => {
                let profile = STANDARD.decode(&given.seccomp.profile).map_err(invalid("Seccomp.Profile"))?;
                SeccompProfile::Custom(String::from_utf8(profile).map_err(invalid("Seccomp.Profile"))?)
            }
            _ => return Err("invalid Seccomp.Mode: expected default, unconfined or custom".into()),
        },
        apparmor: match given.app_armor.mode.as_str() {
            "" | "default" => None,
            "disabled" => Some("unconfined".into()),
            _ => return Err("invalid AppArmor.Mode: expected default or disabled".into()),
        },
        no_new_privileges: given.no_new_privileges,
        ..SecurityOptions::default()
    })
}

fn log(Driver { name, options }: Driver) -> Result<LogConfig> {
    let driver = if name.is_empty() { Ok(LogDriver::Default) } else { LogDriver::parse(&name) };
    Ok(LogConfig { driver: driver.map_err(invalid("LogDriver"))?, options })
}

fn resources(given: &ResourceRequirements, warnings: &mut Vec<String>) -> Result<model::Resources> {
    let ResourceRequirements { limits, reservations, swap_bytes, memory_swappiness } = given;
    let generic = || reservations.generic_resources.iter();
    if generic().any(|resource| resource.named_resource_spec.is_some()) {
        warnings.push("NamedResourceSpec has no effect: generic resources are reserved by count".into());
    }

    let counts = generic().filter_map(|resource| resource.discrete_resource_spec.as_ref());
    Ok(model::Resources {
        limits: model::Limits {
            nano_cpus: limits.nano_cpus.and_then(non_zero).map(|limit| enforceable_cpus(limit, warnings)),
            memory: limits.memory_bytes.and_then(non_zero),
            pids: limits.pids.filter(|limit| *limit > 0),
            memory_swap: memory_and_swap(limits.memory_bytes.and_then(non_zero), *swap_bytes)?,
            memory_swappiness: swappiness(*memory_swappiness)?,
            ..model::Limits::default()
        },
        reservations: model::Reservations {
            nano_cpus: reservations.nano_cpus.unwrap_or(0),
            memory: reservations.memory_bytes.unwrap_or(0),
            generic: counts.map(|count| (count.kind.clone(), count.value)).collect(),
        },
    })
}

/// Raises a limit that Swarm accepts, but that is below the kernel's minimum.
fn enforceable_cpus(nano_cpus: u64, warnings: &mut Vec<String>) -> u64 {
    const SWARM_MIN: u64 = 1_000_000;
    const KERNEL_MIN: u64 = 10_000_000;

    if !(SWARM_MIN..KERNEL_MIN).contains(&nano_cpus) {
        return nano_cpus;
    }
    warnings.push("the CPU limit is raised to 0.01, which is the smallest that the kernel accepts".into());
    KERNEL_MIN
}

/// Returns the limit for memory and swap together, as containers have it.
fn memory_and_swap(memory: Option<u64>, swap: Option<i64>) -> Result<Option<i64>> {
    match (memory, swap) {
        (_, None) => Ok(None),
        (None, Some(_)) => Err("a swap limit needs a memory limit: set one, or remove the swap limit".into()),
        (Some(_), Some(-1)) => Ok(Some(-1)),
        (Some(memory), Some(swap @ 0..)) => Ok(Some(swap.saturating_add_unsigned(memory))),
        (Some(_), Some(swap)) => Err(format!("invalid SwapBytes {swap}: expected a size, or -1 for no limit").into()),
    }
}

fn restart_policy(given: &TaskRestartPolicy) -> Result<model::RestartPolicy> {
    let condition = non_zero(given.condition.as_str()).unwrap_or("any");
    Ok(model::RestartPolicy {
        condition: restart_condition(condition).map_err(invalid("RestartCondition"))?,
        max_attempts: non_zero(given.max_attempts),
        delay: given.delay.map(Duration::from_nanos),
        window: given.window.and_then(non_zero).map(Duration::from_nanos),
        ends_unhealthy: false,
    })
}

pub(crate) fn placement(given: &Placement, warnings: &mut Vec<String>) -> Result<model::Placement> {
    let mut placement = model::Placement { max_replicas: given.max_replicas, ..model::Placement::default() };
    for constraint in &given.constraints {
        placement.constraints.push(constraint.parse().map_err(invalid("Constraints"))?);
    }

    for preference in &given.preferences {
        match preference.spread.spread_descriptor.parse::<model::Attribute>() {
            Ok(attribute) => placement.preferences.push(attribute),
            Err(error) => warnings.push(format!("a placement preference has no effect: {error}")),
        }
    }

    // An empty operating system or architecture matches every node.
    let name = |it: &Platform| format!("{}/{}", non_zero(it.os.as_str()).unwrap_or("linux"), it.architecture);
    placement.platforms = given.platforms.iter().map(name).collect();
    if placement.platforms.iter().any(|name| name == "linux/") {
        placement.platforms.clear();
    }
    Ok(placement)
}

/// Converts attachments whose targets are names, or full IDs of `known` networks.
pub(crate) fn networks(
    given: &[NetworkAttachmentConfig],
    known: &[Network],
    warnings: &mut Vec<String>,
) -> Result<NetworkMode> {
    let attachment = |given: &NetworkAttachmentConfig| {
        let id = given.target.parse::<model::NetworkId>().ok();
        let name = known.iter().find(|it| Some(it.id) == id).map_or(&given.target, |it| &it.spec.name);
        let aliases = Some(given.aliases.clone());
        let driver_opts = Some(given.driver_opts.clone());
        endpoint(name, EndpointSettings { aliases, driver_opts, ..EndpointSettings::default() }, warnings)
    };
    network_mode(given.iter().map(attachment).collect::<Result<_>>()?)
}

/// Combines the network attachments of a service into a network mode. If there are none, the service's containers can
/// reach external hosts but not other containers.
fn network_mode(attachments: Vec<AttachmentSpec>) -> Result<NetworkMode> {
    let contains = |name: &str| attachments.iter().any(|attachment| attachment.network == name);
    match attachments.len() {
        0 => Ok(NetworkMode::Networks(vec![AttachmentSpec { network: "bridge".into(), ..AttachmentSpec::default() }])),
        1 if contains("host") => Ok(NetworkMode::Host),
        1 if contains("none") => Ok(NetworkMode::None),
        _ if contains("host") || contains("none") => {
            Err("the networks host and none cannot be combined with other networks".into())
        }
        _ => Ok(NetworkMode::Networks(attachments)),
    }
}

/// Parses a restart condition: `none`, `on-failure` or `any`.
pub fn restart_condition(value: &str) -> Result<RestartCondition> {
    match value {
        "none" => Ok(RestartCondition::No),
        "on-failure" => Ok(RestartCondition::OnFailure),
        "any" => Ok(RestartCondition::Always),
        _ => Err("expected none, on-failure or any".into()),
    }
}
