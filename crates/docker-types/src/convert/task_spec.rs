//! Converts a service spec to Docker's task template.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::{
    HostAddress, LogConfig, LogDriver, Network, NetworkMode, RestartCondition, SeccompProfile, SecurityOptions,
    ServiceSpec,
};

use super::fields::{generic_resources, health_config, key_values, nanos, non_empty, ulimits};
use super::mount::mount;
use crate::types::{
    AppArmorOptions, ConfigFileReference, ContainerSpec, DnsConfig, Driver, FileTarget, Limit, NetworkAttachmentConfig,
    Placement, PlacementPreference, Platform, Privileges, ResourceObject, ResourceRequirements, SeccompOptions,
    SecretReference, SelinuxContext, SpreadOver, TaskRestartPolicy, TaskSpec,
};

pub fn task_spec(spec: &ServiceSpec, known: &[Network]) -> TaskSpec {
    TaskSpec {
        container_spec: container_spec(&spec.container),
        resources: resources(&spec.container.resources),
        restart_policy: restart_policy(&spec.container.restart),
        placement: placement(&spec.placement),
        networks: networks(&spec.network, known),
        log_driver: log_driver(&spec.container.log),
        force_update: spec.force_update,
        runtime: "container".into(),
    }
}

/// Formats an entry as a line of `hosts(5)`.
pub fn host_line(entry: &model::HostEntry) -> String {
    match &entry.address {
        HostAddress::Ip(ip) => format!("{ip} {}", entry.host),
        HostAddress::HostGateway => format!("host-gateway {}", entry.host),
    }
}

fn container_spec(container: &model::ContainerSpec) -> ContainerSpec {
    let is_file_name = |name: &&str| !name.starts_with(model::variables::TARGET_PREFIX);
    let secret = |secret: &model::SecretFile| SecretReference {
        file: file_target(&secret.file, secret.file.path.strip_prefix("/run/secrets/").filter(is_file_name)),
        secret_id: secret.id.map(|id| id.to_string()).unwrap_or_default(),
        secret_name: secret.secret.clone(),
    };

    let config = |config: &model::ConfigFile| ConfigFileReference {
        file: file_target(&config.file, config.file.path.strip_prefix('/').filter(|name| *name == config.config)),
        config_id: config.id.map(|id| id.to_string()).unwrap_or_default(),
        config_name: config.config.clone(),
    };

    ContainerSpec {
        image: container.image.clone(),
        labels: container.labels.clone(),
        command: container.entrypoint.clone().unwrap_or_default(),
        args: container.command.clone().unwrap_or_default(),
        hostname: container.hostname.clone().unwrap_or_default(),
        env: [key_values(&container.env), container.unset_env.clone()].concat(),
        dir: container.working_dir.clone().unwrap_or_default(),
        user: container.user.clone().unwrap_or_default(),
        groups: container.group_add.clone(),
        privileges: privileges(&container.security),
        tty: container.tty,
        open_stdin: container.open_stdin,
        read_only: container.read_only,
        mounts: container.mounts.iter().map(mount).collect(),
        stop_signal: container.stop_signal.clone().unwrap_or_default(),
        stop_grace_period: container.stop_grace_period.map(nanos),
        healthcheck: container.healthcheck.as_ref().map(health_config).unwrap_or_default(),
        hosts: container.extra_hosts.iter().map(host_line).collect(),
        dns_config: DnsConfig {
            nameservers: container.dns.clone(),
            search: container.dns_search.clone(),
            options: container.dns_options.clone(),
        },
        secrets: container.secrets.iter().map(secret).collect(),
        configs: container.configs.iter().map(config).collect(),
        init: container.init,
        sysctls: container.sysctls.clone(),
        capability_add: container.cap_add.clone(),
        capability_drop: container.cap_drop.clone(),
        ulimits: ulimits(&container.ulimits),
        oom_score_adj: container.oom_score_adj,
        isolation: "default".into(),
    }
}

fn file_target(file: &model::FileTarget, relative: Option<&str>) -> FileTarget {
    FileTarget {
        name: relative.unwrap_or(&file.path).to_owned(),
        uid: file.uid.clone(),
        gid: file.gid.clone(),
        mode: file.mode,
    }
}

fn resources(model::Resources { limits, reservations }: &model::Resources) -> ResourceRequirements {
    ResourceRequirements {
        limits: Limit { nano_cpus: limits.nano_cpus, memory_bytes: limits.memory, pids: limits.pids },
        reservations: ResourceObject {
            nano_cpus: non_empty(reservations.nano_cpus),
            memory_bytes: non_empty(reservations.memory),
            generic_resources: generic_resources(&reservations.generic),
        },
        swap_bytes: match (limits.memory.and_then(non_empty), limits.memory_swap) {
            (Some(_), Some(-1)) => Some(-1),
            (Some(memory), Some(total)) => total.checked_sub_unsigned(memory).filter(|swap| *swap >= 0),
            _ => None,
        },
        memory_swappiness: limits.memory_swappiness.map(u64::cast_signed),
    }
}

fn restart_policy(restart: &model::RestartPolicy) -> TaskRestartPolicy {
    let condition = match restart.condition {
        RestartCondition::No => "none",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Always | RestartCondition::UnlessStopped => "any",
    };
    TaskRestartPolicy {
        condition: condition.into(),
        delay: restart.delay.map(nanos),
        max_attempts: restart.max_attempts.unwrap_or(0),
        window: restart.window.map(nanos),
    }
}

pub fn placement(placement: &model::Placement) -> Placement {
    let spread = |attribute: &model::Attribute| PlacementPreference {
        spread: SpreadOver { spread_descriptor: attribute.to_string() },
    };
    Placement {
        constraints: placement.constraints.iter().map(ToString::to_string).collect(),
        preferences: placement.preferences.iter().map(spread).collect(),
        max_replicas: placement.max_replicas,
        platforms: placement.platforms.iter().filter_map(|text| platform(text)).collect(),
    }
}

fn platform(text: &str) -> Option<Platform> {
    let (os, architecture) = text.split_once('/')?;
    Some(Platform { architecture: architecture.into(), os: os.into() })
}

fn networks(mode: &NetworkMode, known: &[Network]) -> Vec<NetworkAttachmentConfig> {
    let builtin = |name: &str| vec![NetworkAttachmentConfig { target: name.into(), ..Default::default() }];
    let attachment = |spec: &model::AttachmentSpec| {
        let network = known.iter().find(|known| known.spec.name == spec.network && !spec.local);
        let target = network.map_or_else(|| spec.network.clone(), |network| network.id.to_string());
        NetworkAttachmentConfig { target, aliases: spec.aliases.clone(), driver_opts: spec.driver_options() }
    };

    match (mode, mode.attachments()) {
        (NetworkMode::Host, _) => builtin("host"),
        (NetworkMode::None, _) => builtin("none"),
        // The default network is implied.
        (_, [only]) if only.network == "bridge" && only.aliases.is_empty() => Vec::new(),
        (_, attachments) => attachments.iter().map(attachment).collect(),
    }
}

fn log_driver(log: &LogConfig) -> Option<Driver> {
    let name = if log.driver == LogDriver::Default { "" } else { log.driver.name() };
    non_empty(Driver { name: name.into(), options: log.options.clone() })
}

fn privileges(security: &SecurityOptions) -> Privileges {
    let label = |prefix: &str| security.labels.iter().find_map(|label| label.strip_prefix(prefix));
    let part = |prefix: &str| label(prefix).unwrap_or_default().to_owned();
    let (mode, profile) = match &security.seccomp {
        SeccompProfile::Default => ("", ""),
        SeccompProfile::Unconfined => ("unconfined", ""),
        SeccompProfile::Custom(profile) => ("custom", profile.as_str()),
    };

    let apparmor = if security.apparmor.as_deref() == Some("unconfined") { "disabled" } else { "" };
    Privileges {
        selinux_context: SelinuxContext {
            disable: label("disable").is_some(),
            user: part("user:"),
            role: part("role:"),
            kind: part("type:"),
            level: part("level:"),
        },
        seccomp: SeccompOptions { mode: mode.into(), profile: STANDARD.encode(profile) },
        app_armor: AppArmorOptions { mode: apparmor.into() },
        no_new_privileges: security.no_new_privileges,
        ..Privileges::default()
    }
}
