//! `orca service inspect`.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{
    EndpointMode, HealthTest, Healthcheck, HostAddress, Mount, MountSource, NetworkMode, PortSpec, Propagation,
    PublishMode, Recursive, RestartCondition, Service, ServiceMode, ServiceSpec, UpdateConfig,
};
use serde_json::{Map, Value as Json, json};

use super::{combine_errors, list_all, pretty};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca service inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
    /// Service names or IDs
    #[arg(required = true)]
    services: Vec<String>,
}

/// Prints detailed information on services.
pub async fn inspect(host: &DaemonTarget, args: Args) -> Result<()> {
    format::validate_template(args.format.as_deref())?;
    let mut client = Client::connect(host).await?;
    let services = list_all(&mut client, None).await?;
    let (mut found, mut failed) = (Vec::new(), Vec::new());
    for name in &args.services {
        match super::find(&services, name) {
            Ok(service) => found.push(service),
            Err(error) => failed.push(error.to_string()),
        }
    }
    if args.pretty {
        let texts: Vec<String> = found.iter().map(|service| pretty::pretty(service)).collect();
        format::write(&texts.join("\n"))?;
    } else {
        let objects: Vec<Json> = found.iter().map(|service| service_json(service)).collect();
        format::print_inspected(args.format.as_deref(), &objects)?;
    }
    combine_errors(failed)
}

/// Looks up a service and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    Ok(service_json(&super::fetch(client, name).await?))
}

/// Returns the `inspect` object of a service in Docker's format.
pub fn service_json(service: &Service) -> Json {
    let mut object = json!({
        "ID": service.id.to_string(),
        "Version": { "Index": service.meta.version },
        "CreatedAt": service.meta.created_at.to_rfc3339(),
        "UpdatedAt": service.meta.updated_at.to_rfc3339(),
        "Spec": spec(&service.spec),
        "Endpoint": endpoint(service),
    });
    if let Some(previous) = service.previous_spec() {
        object["PreviousSpec"] = spec(previous);
    }
    if let Some(update) = &service.update {
        let mut status = json!({
            "State": update.state.as_str(),
            "StartedAt": update.started_at.to_rfc3339(),
            "Message": update.message,
        });
        if update.completed_at.is_set() {
            status["CompletedAt"] = update.completed_at.to_rfc3339().into();
        }
        object["UpdateStatus"] = status;
    }
    if service.spec.mode.is_job() {
        object["JobStatus"] = json!({ "JobIteration": { "Index": service.spec_version } });
    }
    object
}

fn spec(spec: &ServiceSpec) -> Json {
    let mut object = json!({
        "Name": spec.name,
        "Labels": spec.labels,
        "TaskTemplate": task_template(spec),
        "Mode": mode(spec.mode),
        "EndpointSpec": endpoint_spec(spec),
    });
    if spec.singleton {
        object["Singleton"] = json!(true);
    }
    for (key, config) in [("UpdateConfig", spec.update), ("RollbackConfig", spec.rollback)] {
        if let Some(config) = config.filter(|_| !spec.mode.is_job()) {
            object[key] = update_config(config);
        }
    }
    object
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn update_config(config: UpdateConfig) -> Json {
    json!({
        "Parallelism": config.parallelism,
        "Delay": nanos(config.delay),
        "FailureAction": config.failure_action.as_str(),
        "Monitor": nanos(config.monitor),
        "MaxFailureRatio": f64::from(config.max_failure_ratio) / 1e6,
        "Order": config.order.as_str(),
    })
}

fn mode(mode: ServiceMode) -> Json {
    match mode {
        ServiceMode::Replicated { replicas } => json!({ "Replicated": { "Replicas": replicas } }),
        ServiceMode::Global => json!({ "Global": {} }),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            json!({ "ReplicatedJob": { "MaxConcurrent": max_concurrent, "TotalCompletions": total_completions } })
        }
        ServiceMode::GlobalJob => json!({ "GlobalJob": {} }),
    }
}

/// Builds a JSON object from `pairs`, omitting values that are `None`, empty or `false`.
pub fn omit_empty(pairs: impl IntoIterator<Item = (&'static str, Option<Json>)>) -> Json {
    let is_empty = |value: &Json| match value {
        Json::Array(items) => items.is_empty(),
        Json::Object(map) => map.is_empty(),
        Json::String(text) => text.is_empty(),
        Json::Bool(flag) => !flag,
        _ => false,
    };
    let some = pairs.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value.filter(|v| !is_empty(v))?)));
    Json::Object(some.collect::<Map<String, Json>>())
}

/// Returns Docker's `TaskTemplate` object for a service spec.
pub fn task_template(spec: &ServiceSpec) -> Json {
    let container = &spec.container;
    let (limits, reservations) = (&container.resources.limits, &container.resources.reservations);
    let restart = &container.restart;
    let condition = match restart.condition {
        RestartCondition::No => "none",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Always | RestartCondition::UnlessStopped => "any",
    };
    let placement = &spec.placement;
    let constraints: Vec<String> = placement.constraints.iter().map(ToString::to_string).collect();
    let spread = |attribute: &model::Attribute| json!({ "Spread": { "SpreadDescriptor": attribute.to_string() } });
    let networks = match &spec.network {
        NetworkMode::Host => vec![json!({ "Target": "host" })],
        network => network
            .attachments()
            .iter()
            .map(|a| omit_empty([("Target", Some(json!(a.network))), ("Aliases", Some(json!(a.aliases)))]))
            .collect(),
    };
    omit_empty([
        ("ContainerSpec", Some(container_spec(spec))),
        (
            "Resources",
            Some(omit_empty([
                (
                    "Limits",
                    Some(omit_empty([
                        ("NanoCPUs", limits.nano_cpus.map(Json::from)),
                        ("MemoryBytes", limits.memory.map(Json::from)),
                        ("Pids", limits.pids.map(Json::from)),
                    ])),
                ),
                (
                    "Reservations",
                    Some(omit_empty([
                        ("NanoCPUs", Some(reservations.nano_cpus).filter(|n| *n > 0).map(Json::from)),
                        ("MemoryBytes", Some(reservations.memory).filter(|n| *n > 0).map(Json::from)),
                        ("GenericResources", Some(generic_resources(&reservations.generic))),
                    ])),
                ),
            ])),
        ),
        (
            "RestartPolicy",
            Some(omit_empty([
                ("Condition", Some(json!(condition))),
                ("Delay", restart.delay.map(|delay| json!(nanos(delay)))),
                ("MaxAttempts", Some(json!(restart.max_attempts.unwrap_or(0)))),
                ("Window", restart.window.map(|window| json!(nanos(window)))),
            ])),
        ),
        (
            "Placement",
            Some(omit_empty([
                ("Constraints", Some(json!(constraints))),
                ("Preferences", Some(placement.preferences.iter().map(spread).collect())),
                ("MaxReplicas", Some(placement.max_replicas).filter(|max| *max > 0).map(Json::from)),
                ("Platforms", Some(placement.platforms.iter().filter_map(|text| platform(text)).collect())),
            ])),
        ),
        ("Networks", Some(Json::Array(networks))),
        ("ForceUpdate", Some(json!(spec.force_update))),
        ("Runtime", Some(json!("container"))),
    ])
}

/// Returns Docker's `GenericResources` array for the given counts by resource kind.
pub fn generic_resources(counts: &BTreeMap<String, u64>) -> Json {
    counts.iter().map(|(kind, count)| json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": count } })).collect()
}

fn platform(text: &str) -> Option<Json> {
    let (os, architecture) = text.split_once('/')?;
    Some(json!({ "Architecture": architecture, "OS": os }))
}

fn container_spec(spec: &ServiceSpec) -> Json {
    let container = &spec.container;
    let env: Vec<String> = container.env.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let host = |entry: &model::HostEntry| match &entry.address {
        HostAddress::Ip(ip) => format!("{ip} {}", entry.host),
        HostAddress::HostGateway => format!("host-gateway {}", entry.host),
    };
    let file =
        |file: &model::FileTarget| json!({ "Name": file.path, "UID": file.uid, "GID": file.gid, "Mode": file.mode });
    let ulimits =
        container.ulimits.iter().map(|(name, limit)| json!({ "Name": name, "Hard": limit.hard, "Soft": limit.soft }));
    let secrets = container.secrets.iter().map(|s| json!({ "File": file(&s.file), "SecretName": s.secret }));
    let configs = container.configs.iter().map(|c| json!({ "File": file(&c.file), "ConfigName": c.config }));
    omit_empty([
        ("Image", Some(json!(container.image))),
        ("Labels", Some(json!(container.labels))),
        ("Command", container.entrypoint.as_ref().map(|args| json!(args))),
        ("Args", container.command.as_ref().map(|args| json!(args))),
        ("Hostname", container.hostname.as_ref().map(|name| json!(name))),
        ("Env", Some(json!(env))),
        ("Dir", container.working_dir.as_ref().map(|dir| json!(dir))),
        ("User", container.user.as_ref().map(|user| json!(user))),
        ("Groups", Some(json!(container.group_add))),
        ("TTY", Some(json!(container.tty))),
        ("ReadOnly", Some(json!(container.read_only))),
        ("Mounts", Some(container.mounts.iter().map(mount).collect())),
        ("StopSignal", container.stop_signal.as_ref().map(|signal| json!(signal))),
        ("StopGracePeriod", container.stop_grace_period.map(|grace| json!(nanos(grace)))),
        ("Healthcheck", container.healthcheck.as_ref().map(healthcheck)),
        ("Hosts", Some(json!(container.extra_hosts.iter().map(host).collect::<Vec<_>>()))),
        (
            "DNSConfig",
            Some(omit_empty([
                ("Nameservers", Some(json!(container.dns))),
                ("Search", Some(json!(container.dns_search))),
                ("Options", Some(json!(container.dns_options))),
            ])),
        ),
        ("Secrets", Some(secrets.collect())),
        ("Configs", Some(configs.collect())),
        ("Init", Some(json!(container.init))),
        ("Sysctls", Some(json!(container.sysctls))),
        ("CapabilityAdd", Some(json!(container.cap_add))),
        ("CapabilityDrop", Some(json!(container.cap_drop))),
        ("Ulimits", Some(ulimits.collect())),
        ("OomScoreAdj", container.oom_score_adj.map(Json::from)),
        ("Isolation", Some(json!("default"))),
    ])
}

fn healthcheck(check: &Healthcheck) -> Json {
    let test = check.test.as_ref().map(|test| match test {
        HealthTest::Disabled => vec!["NONE".to_owned()],
        HealthTest::Shell(line) => vec!["CMD-SHELL".to_owned(), line.clone()],
        HealthTest::Exec(args) => std::iter::once("CMD".to_owned()).chain(args.iter().cloned()).collect(),
    });
    let time = |duration: Option<Duration>| duration.map(|duration| json!(nanos(duration)));
    omit_empty([
        ("Test", test.map(|args| json!(args))),
        ("Interval", time(check.interval)),
        ("Timeout", time(check.timeout)),
        ("StartPeriod", time(check.start_period)),
        ("StartInterval", time(check.start_interval)),
        ("Retries", check.retries.map(Json::from)),
    ])
}

/// Returns Docker's `Mount` object, whose fields correspond to the options of `--mount`.
pub fn mount(mount: &Mount) -> Json {
    let (kind, source) = match &mount.source {
        MountSource::Volume { name, .. } => ("volume", name.clone().unwrap_or_default()),
        MountSource::Bind { path, .. } => ("bind", path.clone()),
        MountSource::Tmpfs { .. } => ("tmpfs", String::new()),
        MountSource::Image { image, .. } => ("image", image.clone()),
        MountSource::VolumesOf { container } => ("volumes-from", container.clone()),
    };
    let (key, options) = mount_options(&mount.source);
    omit_empty([
        ("Type", Some(json!(kind))),
        ("Source", Some(json!(source))),
        ("Target", Some(json!(mount.target))),
        ("ReadOnly", Some(json!(mount.read_only))),
        (key, Some(options)),
    ])
}

fn mount_options(source: &MountSource) -> (&'static str, Json) {
    let path = |path: &Option<String>| path.as_ref().map(|path| json!(path));
    match source {
        MountSource::Volume { no_copy, subpath, spec, .. } => {
            let driver = json!({ "Name": "local", "Options": spec.driver_opts });
            let options = omit_empty([
                ("NoCopy", Some(json!(no_copy))),
                ("Labels", Some(json!(spec.labels))),
                ("Subpath", path(subpath)),
                ("DriverConfig", Some(driver).filter(|_| !spec.driver_opts.is_empty())),
            ]);
            ("VolumeOptions", options)
        }
        MountSource::Bind { create, propagation, recursive, .. } => {
            let propagation = Some(*propagation).filter(|propagation| *propagation != Propagation::Rprivate);
            let options = omit_empty([
                ("Propagation", propagation.map(|propagation| json!(propagation.as_str()))),
                ("NonRecursive", Some(json!(*recursive == Recursive::Disabled))),
                ("CreateMountpoint", Some(json!(create))),
                ("ReadOnlyNonRecursive", Some(json!(*recursive == Recursive::Writable))),
                ("ReadOnlyForceRecursive", Some(json!(*recursive == Recursive::Readonly))),
            ]);
            ("BindOptions", options)
        }
        MountSource::Tmpfs { size, mode, options } => {
            let args = options.iter().map(|option| option.splitn(2, '=').collect::<Vec<_>>());
            let options = omit_empty([
                ("SizeBytes", size.map(Json::from)),
                ("Mode", mode.map(Json::from)),
                ("Options", Some(json!(args.collect::<Vec<_>>()))),
            ]);
            ("TmpfsOptions", options)
        }
        MountSource::Image { subpath, .. } => ("ImageOptions", omit_empty([("Subpath", path(subpath))])),
        MountSource::VolumesOf { .. } => ("", json!({})),
    }
}

fn port(port: &PortSpec) -> Json {
    let mode = if port.mode == PublishMode::Host { "host" } else { "ingress" };
    omit_empty([
        ("Protocol", Some(json!(port.protocol.to_string()))),
        ("TargetPort", Some(json!(port.target))),
        ("PublishedPort", port.published.map(Json::from)),
        ("PublishMode", Some(json!(mode))),
    ])
}

fn endpoint_spec(spec: &ServiceSpec) -> Json {
    let mode = if spec.endpoint_mode == EndpointMode::Vip { "vip" } else { "dnsrr" };
    omit_empty([("Mode", Some(json!(mode))), ("Ports", Some(spec.ports.iter().map(port).collect()))])
}

fn endpoint(service: &Service) -> Json {
    let vips = service.endpoint.vips.iter().map(|vip| {
        let length = if vip.address.is_ipv4() { 32 } else { 128 };
        json!({ "NetworkID": vip.network.to_string(), "Addr": format!("{}/{length}", vip.address) })
    });
    omit_empty([
        ("Spec", Some(endpoint_spec(&service.spec))),
        ("Ports", Some(service.endpoint.ports.iter().map(port).collect())),
        ("VirtualIPs", Some(vips.collect())),
    ])
}
