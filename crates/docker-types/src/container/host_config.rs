//! The `HostConfig` section of `container inspect`: the runtime options that the user specified.

use api::node::Container;
use api::types::network_mode::Mode;
use model::{CgroupnsMode, ContainerSpec, DeviceRate, MountSource, RestartCondition, SeccompProfile};

use super::network::{attachment_specs, requested_bindings};
use crate::convert::fields::{DEFAULT_RUNTIME, non_empty, strings, ulimits};
use crate::convert::mount::{mount, needs_long_syntax, short_options};
use crate::convert::summary;
use crate::types::{
    DeviceMapping, DeviceRequest, HostConfig, LogConfig, OrderedMap, Resources, RestartPolicy, ThrottleDevice,
    WeightDevice,
};

/// Builds the `HostConfig` section of `container inspect`. `spec` is the container's decoded spec.
pub fn host_config(container: &Container, spec: &ContainerSpec) -> HostConfig {
    let restricts_paths = !(spec.privileged || spec.security.systempaths_unconfined);
    HostConfig {
        binds: non_empty(binds(spec)),
        container_id_file: container.attach_config.as_ref().map(|attach| attach.id_file.clone()).unwrap_or_default(),
        log_config: LogConfig { kind: spec.log.driver.name().into(), config: spec.log.options.clone() },
        network_mode: network_mode(container),
        port_bindings: requested_bindings(container),
        restart_policy: restart(spec),
        auto_remove: container.auto_remove,
        volume_driver: String::new(),
        volumes_from: non_empty(container.volumes_from.clone()),
        console_size: [0, 0],
        annotations: spec.annotations.clone(),
        cap_add: non_empty(capabilities(&spec.cap_add)),
        cap_drop: non_empty(capabilities(&spec.cap_drop)),
        cgroupns_mode: if spec.cgroupns == CgroupnsMode::Host { "host" } else { "private" }.into(),
        dns: non_empty(spec.dns.clone()),
        dns_options: flag_list(spec, spec.dns_options.clone()),
        dns_search: flag_list(spec, spec.dns_search.clone()),
        extra_hosts: Some(extra_hosts(spec)).filter(|hosts| !hosts.is_empty() || is_from_compose(spec)),
        group_add: non_empty(spec.group_add.clone()),
        ipc_mode: spec.ipc.to_string(),
        cgroup: String::new(),
        links: non_empty(links(container)),
        oom_score_adj: spec.oom_score_adj.unwrap_or(0),
        pid_mode: spec.pid.to_string(),
        privileged: spec.privileged,
        publish_all_ports: container.publish_all,
        readonly_rootfs: spec.read_only,
        security_opt: non_empty(security(spec)),
        storage_opt: Default::default(),
        tmpfs: tmpfs(spec),
        uts_mode: spec.uts.to_string(),
        userns_mode: spec.userns.to_string(),
        shm_size: spec.shm_size.unwrap_or(64 << 20),
        sysctls: spec.sysctls.clone(),
        runtime: spec.runtime.as_deref().unwrap_or(DEFAULT_RUNTIME).into(),
        isolation: String::new(),
        resources: resources(spec),
        mounts: spec.mounts.iter().filter(|mount| needs_long_syntax(mount)).map(mount).collect(),
        init: spec.init,
        systemd: String::new(),
        masked_paths: restricts_paths.then(|| strings(&model::MASKED_PATHS)),
        readonly_paths: restricts_paths.then(|| strings(&model::READ_ONLY_PATHS)),
    }
}

pub(super) fn is_from_compose(spec: &ContainerSpec) -> bool {
    spec.labels.contains_key(model::compose_label::CONFIG_HASH)
}

/// Returns a list that the Docker CLI sends even if it is empty, whereas Compose then sends null.
fn flag_list<T>(spec: &ContainerSpec, items: Vec<T>) -> Option<Vec<T>> {
    Some(items).filter(|items| !items.is_empty() || !is_from_compose(spec))
}

fn resources(spec: &ContainerSpec) -> Resources {
    let limits = &spec.resources.limits;
    let block = &limits.block_io;
    let weight = |device: &DeviceRate| WeightDevice { path: device.path.clone(), weight: device.rate };
    let device = |device: &model::Device| DeviceMapping {
        path_on_host: device.source.clone(),
        path_in_container: device.target.clone(),
        cgroup_permissions: device.permissions.clone(),
    };

    Resources {
        cpu_shares: limits.cpu_shares.unwrap_or(0),
        memory: limits.memory.unwrap_or(0),
        nano_cpus: limits.nano_cpus.unwrap_or(0),
        cgroup_parent: spec.cgroup_parent.clone().unwrap_or_default(),
        blkio_weight: block.weight.unwrap_or(0),
        blkio_weight_device: flag_list(spec, block.weight_devices.iter().map(weight).collect()),
        blkio_device_read_bps: flag_list(spec, rates(&block.read_bps)),
        blkio_device_write_bps: flag_list(spec, rates(&block.write_bps)),
        blkio_device_read_iops: flag_list(spec, rates(&block.read_iops)),
        blkio_device_write_iops: flag_list(spec, rates(&block.write_iops)),
        cpu_period: limits.cpu_period.unwrap_or(0),
        cpu_quota: limits.cpu_quota.unwrap_or(0),
        cpu_realtime_period: limits.cpu_rt_period.unwrap_or(0),
        cpu_realtime_runtime: limits.cpu_rt_runtime.unwrap_or(0),
        cpuset_cpus: limits.cpuset.clone().unwrap_or_default(),
        cpuset_mems: limits.cpuset_mems.clone().unwrap_or_default(),
        devices: flag_list(spec, spec.devices.iter().map(device).collect()),
        device_cgroup_rules: non_empty(spec.device_cgroup_rules.clone()),
        device_requests: non_empty(spec.device_requests.iter().map(device_request).collect()),
        memory_reservation: spec.resources.reservations.memory,
        memory_swap: limits.memory_swap.unwrap_or_else(|| default_memory_swap(limits.memory)),
        memory_swappiness: limits.memory_swappiness.map(u64::cast_signed),
        oom_kill_disable: limits.oom_kill_disable,
        pids_limit: limits.pids.map(|limit| limit.max(0)),
        ulimits: flag_list(spec, ulimits(&spec.ulimits)),
        // The remaining fields apply only to Windows.
        ..Resources::default()
    }
}

/// Returns the default `MemorySwap`, which is twice the memory limit. By default Docker allows as much swap as memory.
fn default_memory_swap(memory: Option<u64>) -> i64 {
    memory.and_then(|bytes| i64::try_from(bytes).ok()?.checked_mul(2)).unwrap_or(0)
}

fn device_request(request: &model::DeviceRequest) -> DeviceRequest {
    DeviceRequest {
        driver: request.driver.clone(),
        count: request.count,
        device_ids: non_empty(request.device_ids.clone()),
        capabilities: non_empty(request.capabilities.clone()).map(|required| vec![required]),
        options: request.options.clone(),
    }
}

/// Normalizes capability names to Docker's form: upper case with the `CAP_` prefix.
fn capabilities(names: &[String]) -> Vec<String> {
    let normalize = |name: &String| {
        let name = model::capability::normalize(name);
        if name == "ALL" { name } else { format!("CAP_{name}") }
    };
    names.iter().map(normalize).collect()
}

fn rates(rates: &[DeviceRate]) -> Vec<ThrottleDevice> {
    rates.iter().map(|device| ThrottleDevice { path: device.path.clone(), rate: device.rate }).collect()
}

fn binds(spec: &ContainerSpec) -> Vec<String> {
    let bind = |mount: &model::Mount| {
        let source = match &mount.source {
            MountSource::Bind { path, .. } => path,
            MountSource::Volume { name: Some(name), .. } => name,
            _ => return None,
        };
        let mode = short_options(mount);
        Some(format!("{source}:{}{}{mode}", mount.target, if mode.is_empty() { "" } else { ":" }))
    };
    spec.mounts.iter().filter(|mount| !needs_long_syntax(mount)).filter_map(bind).collect()
}

fn tmpfs(spec: &ContainerSpec) -> OrderedMap<String> {
    let options = |mount: &model::Mount| match &mount.source {
        MountSource::Tmpfs { size, mode, options, long_syntax: false } => {
            let size = size.map(|bytes| format!("size={}", size_with_unit(bytes)));
            let mode = mode.map(|bits| format!("mode={bits:o}"));
            let read_only = mount.read_only.then(|| "ro".to_owned());
            let parts = [read_only, size, mode].into_iter().flatten().chain(options.iter().cloned());
            Some(parts.collect::<Vec<_>>().join(","))
        }
        _ => None,
    };
    spec.mounts.iter().filter_map(|mount| Some((mount.target.clone(), options(mount)?))).collect()
}

/// Formats a size as users write it, with the largest unit that divides it.
fn size_with_unit(bytes: u64) -> String {
    let unit =
        [(30, 'g'), (20, 'm'), (10, 'k')].into_iter().find(|(bits, _)| bytes > 0 && bytes.trailing_zeros() >= *bits);
    unit.map_or_else(|| bytes.to_string(), |(bits, unit)| format!("{}{unit}", bytes >> bits))
}

fn restart(spec: &ContainerSpec) -> RestartPolicy {
    let name = match spec.restart.condition {
        RestartCondition::No => "no",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Always => "always",
        RestartCondition::UnlessStopped => "unless-stopped",
    };
    RestartPolicy { name: name.into(), maximum_retry_count: spec.restart.max_attempts.unwrap_or(0) }
}

pub(super) fn network_mode(container: &Container) -> String {
    if let Some(name) = summary::addressless_network(container) {
        return name.into();
    }

    match container.network.as_ref().and_then(|network| network.mode.as_ref()) {
        Some(Mode::Container(other) | Mode::Service(other)) => format!("container:{other}"),
        Some(Mode::Networks(list)) => match list.attachments.first() {
            Some(first) => container
                .attachments
                .iter()
                .find(|own| own.network_id == first.network || own.network == first.network)
                .map_or_else(|| first.network.clone(), |own| own.network.clone()),
            None => "bridge".into(),
        },
        _ => "bridge".into(),
    }
}

/// Returns the links on the default bridge network. Docker lists them in `HostConfig`, with the names of both
/// containers.
fn links(container: &Container) -> Vec<String> {
    let links = attachment_specs(container, "bridge").flat_map(|spec| &spec.links);
    links.map(|(alias, name)| format!("/{name}:/{}/{alias}", container.name)).collect()
}

fn extra_hosts(spec: &ContainerSpec) -> Vec<String> {
    let line = |entry: &model::HostEntry| match &entry.address {
        model::HostAddress::Ip(address) => format!("{}:{address}", entry.host),
        model::HostAddress::HostGateway => format!("{}:host-gateway", entry.host),
    };
    spec.extra_hosts.iter().map(line).collect()
}

fn security(spec: &ContainerSpec) -> Vec<String> {
    let options = &spec.security;
    let seccomp = match &options.seccomp {
        SeccompProfile::Default => None,
        SeccompProfile::Unconfined => Some("seccomp=unconfined".to_owned()),
        SeccompProfile::Custom(profile) => Some(format!("seccomp={profile}")),
    };

    let privileges = options.no_new_privileges.then(|| "no-new-privileges".to_owned());
    let paths = options.systempaths_unconfined.then(|| "systempaths=unconfined".to_owned());
    let paths = paths.into_iter().chain(options.writable_cgroups.then(|| "writable-cgroups=true".to_owned()));
    let apparmor = options.apparmor.iter().map(|profile| format!("apparmor={profile}"));
    let labels = options.labels.iter().map(|label| format!("label={label}"));

    // Docker lists this option for every container that shares the host's privileges, processes or IPC objects.
    let is_unconfined = spec.privileged || spec.pid == model::PidMode::Host || spec.ipc == model::IpcMode::Host;
    let labels = labels.chain((is_unconfined && options.labels.is_empty()).then(|| "label=disable".to_owned()));
    seccomp.into_iter().chain(privileges).chain(paths).chain(apparmor).chain(labels).collect()
}
