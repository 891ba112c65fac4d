//! Docker's `Config` and `HostConfig`. [`spec`] reads them from a create request, and [`container_config`] and
//! [`host_config`] show them in `container inspect`. Fields are serialized in declaration order. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use api::node::{Container, Image};
use api::types::network_mode::Mode;
use model::{
    CgroupnsMode, ContainerSpec, LogDriver, Mount, MountSource, Reservations, SeccompProfile, SecurityOptions,
    clean_container_path,
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use super::network::{attachment_specs, port_key, requested_bindings};
use super::resources::{self, Resources, device, device_request};
use super::{flag_list, is_from_compose};
use crate::convert::fields::{DEFAULT_RUNTIME, health_config, non_empty, strings};
use crate::convert::mount::{mount as show_mount, needs_long_syntax, short_options};
use crate::convert::summary;
use crate::json::string_or_list;
use crate::parse::fields::{environment, healthcheck, non_zero, optional, ulimits};
use crate::parse::value_error::{ValueError, invalid};
use crate::parse::{extra_host, grace_period, mount, mounts, values};
use crate::types::{
    self, Empty, HealthConfig, Inheritable, LogConfig, NetworkingConfig, OrderedMap, PortMap, RestartPolicy, is_default,
};

/// The settings of a new container, before they are merged with those of its image.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerCreate {
    pub hostname: String,
    pub domainname: String,
    pub user: String,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub exposed_ports: BTreeMap<String, Empty>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub env: Vec<String>,
    #[serde(deserialize_with = "string_or_list")]
    pub cmd: Option<Vec<String>>,
    pub healthcheck: HealthConfig,
    pub image: String,
    pub volumes: BTreeMap<String, Empty>,
    pub working_dir: String,
    /// `[]` clears the image's entrypoint. `[""]` also clears its command.
    #[serde(deserialize_with = "string_or_list")]
    pub entrypoint: Option<Vec<String>>,
    pub network_disabled: bool,
    /// The address on the first network. Since version 1.44, clients set it in the endpoint.
    pub mac_address: String,
    pub on_build: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub stop_signal: String,
    /// In seconds, or -1 to wait indefinitely.
    pub stop_timeout: Option<i64>,
    #[serde(deserialize_with = "string_or_list")]
    pub shell: Option<Vec<String>>,
    /// The default for `HostConfig.Runtime`, which docker-py sends here.
    pub runtime: String,
    pub host_config: HostConfig,
    pub networking_config: NetworkingConfig,
}

/// The host-independent settings of a container, merged with those of its image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerConfig {
    pub hostname: String,
    pub domainname: String,
    pub user: String,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub exposed_ports: BTreeMap<String, Empty>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub env: Option<Vec<String>>,
    pub cmd: Option<Inheritable<Vec<String>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: Option<Inheritable<HealthConfig>>,
    pub image: String,
    /// The paths of anonymous volumes. The image's entries are copied unchanged.
    pub volumes: Option<Map<String, Value>>,
    pub working_dir: String,
    pub entrypoint: Option<Inheritable<Vec<String>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub network_disabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub mac_address: String,
    /// Copied unchanged from the image config.
    pub on_build: Value,
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: String,
    /// The stop timeout in seconds, or -1 to wait indefinitely.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_timeout: Option<i64>,
}

/// The runtime options of a container, as the user specified them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostConfig {
    /// The mounts that `-v` syntax can express. The others are in `mounts`.
    pub binds: Option<Vec<String>>,
    #[serde(rename = "ContainerIDFile")]
    pub container_id_file: String,
    pub log_config: LogConfig,
    pub network_mode: String,
    pub port_bindings: PortMap,
    pub restart_policy: RestartPolicy,
    pub auto_remove: bool,
    pub volume_driver: String,
    pub volumes_from: Option<Vec<String>>,
    /// The terminal size, as rows and columns.
    #[serde(deserialize_with = "console_size")]
    pub console_size: [u32; 2],
    #[serde(skip_serializing_if = "is_default")]
    pub annotations: BTreeMap<String, String>,
    #[serde(deserialize_with = "string_or_list")]
    pub cap_add: Option<Vec<String>>,
    #[serde(deserialize_with = "string_or_list")]
    pub cap_drop: Option<Vec<String>>,
    pub cgroupns_mode: String,
    #[serde(deserialize_with = "name_servers")]
    pub dns: Option<Vec<model::NameServer>>,
    pub dns_options: Option<Vec<String>>,
    pub dns_search: Option<Vec<String>>,
    pub extra_hosts: Option<Vec<String>>,
    pub group_add: Option<Vec<String>>,
    pub ipc_mode: String,
    pub cgroup: String,
    pub links: Option<Vec<String>>,
    pub oom_score_adj: i32,
    pub pid_mode: String,
    pub privileged: bool,
    pub publish_all_ports: bool,
    pub readonly_rootfs: bool,
    pub security_opt: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub storage_opt: BTreeMap<String, String>,
    /// Mount options by target path.
    #[serde(skip_serializing_if = "is_default")]
    pub tmpfs: OrderedMap<String>,
    #[serde(rename = "UTSMode")]
    pub uts_mode: String,
    pub userns_mode: String,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub sysctls: BTreeMap<String, String>,
    pub runtime: String,
    pub isolation: String,
    /// Deserialized separately from the same object, because keys of flattened structs would be case-sensitive.
    #[serde(flatten, skip_deserializing)]
    pub resources: Resources,
    #[serde(skip_serializing_if = "is_default")]
    pub mounts: Vec<types::Mount>,
    #[serde(skip_serializing_if = "is_default")]
    pub init: Option<bool>,
    /// An Orca extension: the value of `--systemd`.
    #[serde(skip_serializing_if = "is_default")]
    pub systemd: String,
    pub masked_paths: Option<Vec<String>>,
    pub readonly_paths: Option<Vec<String>>,
}

/// Reads an array as Go does: missing elements are zero, and extra ones are ignored.
fn console_size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u32; 2], D::Error> {
    let given = Vec::<u32>::deserialize(deserializer)?;
    Ok([0, 1].map(|index| given.get(index).copied().unwrap_or(0)))
}

/// Skips empty strings, which clients send for a variable that is not set.
fn name_servers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<model::NameServer>>, D::Error> {
    let Some(given) = Option::<Vec<String>>::deserialize(deserializer)? else { return Ok(None) };
    let servers = given.iter().filter(|text| !text.is_empty()).map(|text| text.parse::<model::NameServer>());
    servers.collect::<Result<_, _>>().map(Some).map_err(serde::de::Error::custom)
}

/// Converts a request to a spec. Every field is listed, so that a new one cannot be forgotten.
pub fn spec(body: ContainerCreate, warnings: &mut Vec<String>) -> Result<ContainerSpec, ValueError> {
    let host = body.host_config;
    let has_shell = body.shell.is_some_and(|shell| !shell.is_empty());
    warnings.extend(resources::discarded(&[("OnBuild", !body.on_build.is_empty()), ("Shell", has_shell)]));
    check_supported(&host)?;

    let mut mounts = all_mounts(&host, body.volumes.keys())?;
    apply_volume_driver(&host, &mut mounts, warnings)?;
    let (env, unset_env) = environment(&body.env)?;

    // Docker ignores Podman's modes, such as `auto`.
    let userns = optional("user namespace mode", &host.userns_mode);
    warnings.extend(resources::discarded(&[("Cgroup", !host.cgroup.is_empty()), ("UsernsMode", userns.is_err())]));
    let security = security(&host)?;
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
        probes: model::Probes::new(),
        expand: false,
        fs_group: None,
        non_root: false,
        fresh_root: false,
        exposed: parse_exposed(body.exposed_ports.keys())?,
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
        init: host.init.unwrap_or_default(),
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

/// Gives `VolumeDriver` to the volumes in `Binds` and `Volumes`. Those in `Mounts` have their own drivers.
fn apply_volume_driver(host: &HostConfig, all: &mut [Mount], warnings: &mut Vec<String>) -> Result<(), ValueError> {
    let Some(driver) = model::parse_volume_driver(&host.volume_driver)? else { return Ok(()) };
    let excluded = BTreeSet::from_iter(host.mounts.iter().map(|it| clean_container_path(&it.target)));
    for included in all.iter_mut().filter(|it| !excluded.contains(&clean_container_path(&it.target))) {
        if let MountSource::Volume { spec, .. } = &mut included.source {
            spec.driver = Some(driver.clone());
        }
    }

    warnings.push(format!("Volume driver {driver} applies to a VOLUME of the image only if you name its path with -v"));
    Ok(())
}

fn log(LogConfig { kind, config }: LogConfig) -> Result<model::LogConfig, ValueError> {
    let driver = match kind.as_str() {
        "" => LogDriver::Default,
        // Docker has these drivers, so the error lists the alternatives.
        name @ ("awslogs" | "gcplogs" | "splunk") => LogDriver::parse(name).map_err(|error| error.to_string())?,
        // Clients compare the whole message.
        name => LogDriver::parse(name).map_err(|_| format!("logger: no log driver named '{name}' is registered"))?,
    };
    Ok(model::LogConfig { driver, options: if driver == LogDriver::None { Default::default() } else { config } })
}

fn security(host: &HostConfig) -> Result<SecurityOptions, ValueError> {
    let mut security = SecurityOptions::default();
    for option in host.security_opt.iter().flatten() {
        // The client has replaced the path of a seccomp profile with its content.
        let profile = |json: &str| Ok::<_, String>(json.to_owned());
        security.add(option, profile).map_err(invalid(&format!("SecurityOpt {option:.100}")))?;
    }

    // Clients send `systempaths=unconfined` as two empty lists.
    if [&host.masked_paths, &host.readonly_paths].iter().all(|given| given.as_ref().is_some_and(Vec::is_empty)) {
        return Ok(SecurityOptions { systempaths_unconfined: true, ..security });
    }

    security.masked_paths = own_paths("MaskedPaths", host.masked_paths.as_deref(), &model::MASKED_PATHS)?;
    security.read_only_paths = own_paths("ReadonlyPaths", host.readonly_paths.as_deref(), &model::READ_ONLY_PATHS)?;
    Ok(security)
}

/// Returns `None` for the default paths, so that a recreated container also gets those that its node adds.
fn own_paths(field: &str, given: Option<&[String]>, defaults: &[&str]) -> Result<Option<Vec<String>>, ValueError> {
    if let Some(path) = given.into_iter().flatten().find(|path| !path.starts_with('/')) {
        return Err(format!("invalid {field}: {path:?} is not an absolute path").into());
    }
    Ok(given.filter(|paths| *paths != defaults).map(<[String]>::to_vec))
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

/// Builds the `Config` section of `container inspect`: the user's settings merged with the image config.
pub fn container_config(container: &Container, spec: &ContainerSpec, image: &Image) -> ContainerConfig {
    let document: Value = serde_json::from_str(&image.config_json).unwrap_or_default();
    let image_config = document.get("config").cloned().unwrap_or_default();
    let text = |from_spec: &Option<String>, key: &str| {
        from_spec.clone().or_else(|| Some(image_config.get(key)?.as_str()?.to_owned())).unwrap_or_default()
    };
    let attach = container.attach_config.clone().unwrap_or_default();

    ContainerConfig {
        hostname: spec.hostname.clone().unwrap_or_else(|| container.id.chars().take(12).collect()),
        domainname: spec.domainname.clone().unwrap_or_default(),
        user: text(&spec.user, "User"),
        attach_stdin: attach.stdin,
        attach_stdout: attach.stdout,
        attach_stderr: attach.stderr,
        exposed_ports: exposed(container, &image_config),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        stdin_once: attach.stdin_once.unwrap_or(attach.stdin && spec.open_stdin),
        env: non_empty(merged_environment(spec, &image_config)),
        cmd: match (&spec.command, &spec.entrypoint) {
            (None, None) => inherited(&image_config, "Cmd"),
            (command, _) => command.clone().and_then(non_empty).map(Inheritable::Own),
        },
        healthcheck: match &spec.healthcheck {
            Some(check) => Some(Inheritable::Own(merged_health_config(check, &image_config["Healthcheck"]))),
            None => inherited(&image_config, "Healthcheck"),
        },
        image: spec.image.clone(),
        volumes: non_empty(volumes(spec, &image_config)),
        working_dir: text(&spec.working_dir, "WorkingDir"),
        entrypoint: match &spec.entrypoint {
            Some(entrypoint) => non_empty(entrypoint.clone()).map(Inheritable::Own),
            None => inherited(&image_config, "Entrypoint"),
        },
        network_disabled: false,
        mac_address: String::new(),
        on_build: image_config.get("OnBuild").cloned().unwrap_or_default(),
        labels: container.labels.clone(),
        stop_signal: text(&spec.stop_signal, "StopSignal"),
        stop_timeout: spec.stop_grace_period.map(stop_timeout),
    }
}

/// Returns the user's health check, with the image's value for each setting that the user has left out.
fn merged_health_config(check: &model::Healthcheck, image: &Value) -> HealthConfig {
    let own = health_config(check);
    let number = |own: Option<u64>, key: &str| own.filter(|number| *number > 0).or_else(|| image[key].as_u64());
    HealthConfig {
        test: non_empty(own.test).or_else(|| serde_json::from_value(image["Test"].clone()).ok()).unwrap_or_default(),
        interval: number(own.interval, "Interval"),
        timeout: number(own.timeout, "Timeout"),
        start_period: number(own.start_period, "StartPeriod"),
        start_interval: number(own.start_interval, "StartInterval"),
        retries: number(own.retries.map(u64::from), "Retries").and_then(|count| count.try_into().ok()),
    }
}

fn inherited<T>(image_config: &Value, key: &str) -> Option<Inheritable<T>> {
    image_config.get(key).filter(|value| !value.is_null()).cloned().map(Inheritable::Inherited)
}

/// Returns the stop timeout in seconds. Returns -1 for an infinite timeout, which the API encodes as `u64::MAX`
/// nanoseconds.
fn stop_timeout(grace: Duration) -> i64 {
    if grace >= Duration::from_nanos(u64::MAX) { -1 } else { grace.as_secs().cast_signed() }
}

fn exposed(container: &Container, image_config: &Value) -> BTreeMap<String, Empty> {
    let from_spec = container.ports.iter().map(port_key);
    let from_image =
        image_config.get("ExposedPorts").and_then(Value::as_object).into_iter().flat_map(Map::keys).cloned();
    from_spec.chain(from_image).chain(summary::exposed(container)).map(|port| (port, Empty {})).collect()
}

/// Returns the image's volumes and the user's anonymous volumes.
fn volumes(spec: &ContainerSpec, image_config: &Value) -> Map<String, Value> {
    let is_anonymous = |mount: &&Mount| matches!(mount.source, MountSource::Volume { name: None, .. });
    let from_spec = spec.mounts.iter().filter(is_anonymous).filter(|mount| !needs_long_syntax(mount));
    let mut volumes = image_config.get("Volumes").and_then(Value::as_object).cloned().unwrap_or_default();
    volumes.extend(from_spec.map(|mount| (mount.target.clone(), Value::Object(Map::new()))));
    volumes
}

/// Returns the environment: the user's variables, then the bare names of unset variables, then the image's variables
/// that the user did not override.
fn merged_environment(spec: &ContainerSpec, image_config: &Value) -> Vec<String> {
    let unset = spec.unset_env.iter().filter(|key| !spec.env.contains_key(*key)).cloned();
    let from_spec = spec.env.iter().map(|(key, value)| format!("{key}={value}")).chain(unset);
    let from_image = image_config.get("Env").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let is_overridden = |key: &str| spec.env.contains_key(key) || spec.unset_env.iter().any(|unset| unset == key);
    let from_image = from_image.filter(|line| !is_overridden(line.split('=').next().unwrap_or(line)));
    from_spec.chain(from_image.map(str::to_owned)).collect()
}

/// Builds the `HostConfig` section of `container inspect`. `spec` is the container's decoded spec.
pub fn host_config(container: &Container, spec: &ContainerSpec) -> HostConfig {
    let restricts_paths = !(spec.privileged || spec.security.systempaths_unconfined);
    let default_paths = |paths: &[&str]| restricts_paths.then(|| strings(paths));
    HostConfig {
        binds: non_empty(binds(spec)),
        container_id_file: container.attach_config.as_ref().map(|attach| attach.id_file.clone()).unwrap_or_default(),
        log_config: LogConfig { kind: spec.log.driver.name().into(), config: spec.log.options.clone() },
        network_mode: network_mode(container),
        port_bindings: requested_bindings(container),
        restart_policy: resources::show_restart(spec),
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
        security_opt: non_empty(security_options(spec)),
        storage_opt: Default::default(),
        tmpfs: tmpfs(spec),
        uts_mode: spec.uts.to_string(),
        userns_mode: spec.userns.to_string(),
        shm_size: spec.shm_size.unwrap_or(64 << 20),
        sysctls: spec.sysctls.clone(),
        runtime: spec.runtime.as_deref().unwrap_or(DEFAULT_RUNTIME).into(),
        isolation: String::new(),
        resources: resources::show(spec),
        mounts: long_mounts(container, spec),
        init: spec.init.then_some(true),
        systemd: String::new(),
        masked_paths: spec.security.masked_paths.clone().or_else(|| default_paths(&model::MASKED_PATHS)),
        readonly_paths: spec.security.read_only_paths.clone().or_else(|| default_paths(&model::READ_ONLY_PATHS)),
    }
}

/// Returns the mounts that `-v` cannot express. As in Compose, a replica that has replaced another one also names its
/// anonymous volumes here.
fn long_mounts(container: &Container, spec: &ContainerSpec) -> Vec<types::Mount> {
    let mut shown = Vec::from_iter(spec.mounts.iter().filter(|mount| needs_long_syntax(mount)).map(show_mount));
    if container.task.is_none() || !container.labels.contains_key(model::compose_label::REPLACE) {
        return shown;
    }

    for point in container.mounts.iter().filter(|point| point.kind == "volume") {
        let mount = match spec.mounts.iter().find(|mount| mount.target == point.target) {
            Some(mount @ Mount { source: MountSource::Volume { name: None, .. }, .. }) => show_mount(mount),
            Some(_) => continue,
            None => types::Mount { kind: "volume".into(), target: point.target.clone(), ..Default::default() },
        };
        shown.retain(|other| other.target != mount.target);
        shown.push(types::Mount { source: point.name.clone(), ..mount });
    }
    shown
}

/// Normalizes capability names to Docker's form: upper case with the `CAP_` prefix.
fn capabilities(names: &[String]) -> Vec<String> {
    let normalize = |name: &String| {
        let name = model::capability::normalize(name);
        if name == "ALL" { name } else { format!("CAP_{name}") }
    };
    names.iter().map(normalize).collect()
}

fn binds(spec: &ContainerSpec) -> Vec<String> {
    let bind = |mount: &Mount| {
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
    let options = |mount: &Mount| match &mount.source {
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

pub(super) fn network_mode(container: &Container) -> String {
    if let Some(name) = summary::addressless_network(container) {
        return name.into();
    }

    match container.network.as_ref().and_then(|network| network.mode.as_ref()) {
        Some(Mode::Container(other)) => format!("container:{other}"),
        // The node resolves a service that has a container.
        Some(Mode::Service(key)) => format!("service:{key}"),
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

fn security_options(spec: &ContainerSpec) -> Vec<String> {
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

/// Every port of the three protocols. Overlapping ranges could otherwise expand to any size.
const EXPOSED_MAX: usize = 3 << 16;

/// Converts the keys of `ExposedPorts` to one `PORT/PROTOCOL` per port.
fn parse_exposed<'a>(keys: impl Iterator<Item = &'a String>) -> Result<Vec<String>, ValueError> {
    let mut ports = Vec::new();
    for key in keys {
        ports.extend(values::exposed(key).map_err(invalid("ExposedPorts"))?);
        if ports.len() > EXPOSED_MAX {
            return Err(format!("invalid ExposedPorts: more than {EXPOSED_MAX} ports").into());
        }
    }
    Ok(ports)
}
