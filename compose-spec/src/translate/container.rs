//! Translates a service into the container spec that an agent runs.

use std::time::Duration;

use model::{ContainerSpec, Device, DeviceRequest};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use super::{TranslateOptions, build, hooks, isolation, mounts, networks, policies, resources};
use crate::files::Files;
use crate::project::Project;
use crate::service::Service;

/// Builds the spec shared by all containers of the service, without its secrets and configs.
pub fn spec(
    project: &Project,
    service: Service,
    fields: &Fields,
    options: &TranslateOptions,
    files: &dyn Files,
    diagnostics: &mut Diagnostics,
) -> ContainerSpec {
    let image = fields.text("image");
    let is_built = build::spec(project, service, fields, diagnostics).is_some();
    if image.is_none() && !is_built {
        fields.invalid("image", format!("service {:?} has no image", service.name), diagnostics);
    }
    if is_built && options.is_stack && !options.builds_images {
        let reason = "add --build to build the image";
        fields.no_effect("build", reason, diagnostics);
    }
    if fields.take("environment").is_some_and(|variables| variables.get("").is_some()) {
        fields.invalid("environment", "a variable has no name", diagnostics);
    }
    if fields.text("shm_size").is_some_and(|size| size.starts_with('-')) {
        fields.invalid("shm_size", "must not be negative", diagnostics);
    }

    let (resources, reserved) = resources::translate_resources(fields, options.is_stack, diagnostics);
    let (devices, mut device_requests) = devices(fields, diagnostics);
    device_requests
        .extend(resources::device_requests(fields, "gpus", diagnostics).into_iter().map(with_gpu_capability));
    device_requests.extend(reserved);
    let healthcheck = policies::healthcheck(fields, diagnostics);

    ContainerSpec {
        image: project.image_name(service),
        entrypoint: fields.take("entrypoint").map(|_| fields.texts("entrypoint")),
        command: fields.take("command").map(|_| fields.texts("command")),
        env: fields.strings("environment"),
        unset_env: fields.null_keys("environment"),
        working_dir: fields.text("working_dir"),
        user: fields.text("user"),
        group_add: fields.texts("group_add"),
        fs_group: fields.scalar("x-orca-fs-group", "a numeric group ID", diagnostics),
        non_root: fields.is_enabled("x-orca-non-root", diagnostics),
        fresh_root: fields.is_enabled("x-orca-fresh-root", diagnostics),
        expand: fields.is_enabled("x-orca-expand", diagnostics),
        hostname: fields.text("hostname"),
        domainname: fields.text("domainname"),
        labels: fields.strings("labels"),
        annotations: fields.strings("annotations"),
        tty: fields.flag("tty"),
        exposed: exposed(fields, diagnostics),
        init: fields.flag("init"),
        open_stdin: fields.flag("stdin_open"),
        stop_signal: fields.text("stop_signal"),
        stop_grace_period: stop_grace_period(fields, diagnostics),
        read_only: fields.flag("read_only"),
        privileged: fields.flag("privileged"),
        cap_add: fields.texts("cap_add"),
        cap_drop: fields.texts("cap_drop"),
        security: isolation::security(project, fields, files, diagnostics),
        mounts: mounts::translate_mounts(project, fields, diagnostics),
        secrets: Vec::new(),
        configs: Vec::new(),
        probes: super::probes::translate(fields, healthcheck.as_ref().and_then(|it| it.test.as_ref()), diagnostics),
        healthcheck,
        extra_hosts: networks::extra_hosts(fields, diagnostics),
        dns: dns(fields, diagnostics),
        dns_search: fields.texts("dns_search"),
        dns_options: fields.texts("dns_opt"),
        sysctls: fields.strings("sysctls"),
        ulimits: resources::ulimits(fields),
        shm_size: fields.bytes("shm_size").filter(|size| *size > 0),
        devices,
        device_requests,
        resources,
        device_cgroup_rules: fields.texts("device_cgroup_rules"),
        pid: isolation::namespace_mode(project, fields, "pid", diagnostics),
        ipc: isolation::namespace_mode(project, fields, "ipc", diagnostics),
        uts: isolation::namespace_mode(project, fields, "uts", diagnostics),
        userns: isolation::userns_mode(fields, diagnostics),
        cgroupns: isolation::namespace_mode(project, fields, "cgroup", diagnostics),
        systemd: systemd(fields, diagnostics),
        cgroup_parent: fields.text("cgroup_parent"),
        runtime: fields.text("runtime"),
        oom_score_adj: oom_score_adj(fields, diagnostics),
        restart: policies::restart(fields, options.is_stack, diagnostics),
        log: policies::log(fields, diagnostics),
        post_start: hooks::translate_hooks(fields, "post_start", diagnostics),
        pre_stop: hooks::translate_hooks(fields, "pre_stop", diagnostics),
    }
}

/// Translates `stop_grace_period`. With a negative period, dockerd never kills the container.
fn stop_grace_period(fields: &Fields, diagnostics: &mut Diagnostics) -> Option<Duration> {
    match fields.text("stop_grace_period")?.starts_with('-') {
        true => Some(Duration::from_secs(u32::MAX.into())),
        false => fields.duration("stop_grace_period", diagnostics),
    }
}

fn systemd(fields: &Fields, diagnostics: &mut Diagnostics) -> model::SystemdMode {
    const KEY: &str = "x-orca-systemd";
    let Some(node) = fields.take(KEY) else { return model::SystemdMode::default() };
    let text = node.as_bool().map(|flag| flag.to_string()).or_else(|| node.as_str().map(str::to_owned));
    text.and_then(|text| text.parse().ok()).unwrap_or_else(|| {
        fields.invalid(KEY, "expected true, false or always", diagnostics);
        model::SystemdMode::default()
    })
}

fn oom_score_adj(fields: &Fields, diagnostics: &mut Diagnostics) -> Option<i32> {
    let score = fields.integer("oom_score_adj")?;
    if !(-1000..=1000).contains(&score) {
        fields.invalid("oom_score_adj", "expected -1000 to 1000", diagnostics);
    }
    i32::try_from(score).ok()
}

fn dns(fields: &Fields, diagnostics: &mut Diagnostics) -> Vec<model::NameServer> {
    let mut servers = Vec::new();
    for server in fields.texts("dns") {
        match server.parse() {
            Ok(ip) => servers.push(ip),
            Err(_) => fields.invalid("dns", format!("{server:?} is not an IP address"), diagnostics),
        }
    }
    servers
}

/// Adds the `gpu` capability, which every request under `gpus` implies.
fn with_gpu_capability(mut request: DeviceRequest) -> DeviceRequest {
    if !request.capabilities.iter().any(|capability| capability == "gpu") {
        request.capabilities.push("gpu".into());
    }
    request
}

fn devices(fields: &Fields, diagnostics: &mut Diagnostics) -> (Vec<Device>, Vec<DeviceRequest>) {
    let mut devices = Vec::new();
    let mut requests = Vec::new();
    for (index, node) in fields.list("devices").iter().enumerate() {
        let device = Fields::new(node, format!("{}[{index}]", fields.path("devices")));
        let source = device.text("source").unwrap_or_default();
        let request = DeviceRequest::cdi(&source);
        if request.is_none() && !source.starts_with('/') {
            device.unsupported(
                "source",
                Some("use a path such as /dev/fuse, or a CDI device such as vendor.com/class=name"),
                diagnostics,
            );
        }

        // In `/dev/ttyUSB0:rw`, Compose takes `rw` for the target, and runc creates the device at `/rw`.
        let target = device.text("target").unwrap_or_else(|| source.clone());
        let target = if target.starts_with('/') { target } else { format!("/{target}") };
        let permissions = device.text("permissions").unwrap_or_else(|| "rwm".into());
        if permissions.is_empty() || !permissions.chars().all(|c| "rwm".contains(c)) {
            device.invalid("permissions", format!("{permissions:?} must be a combination of r, w and m"), diagnostics);
        }

        device.finish(diagnostics);
        match request {
            Some(request) => requests.push(request),
            None => devices.push(Device { source, target, permissions }),
        }
    }
    (devices, requests)
}

/// Expands `expose` entries such as `3000` or `8000-8010/udp` into individual ports.
fn exposed(fields: &Fields, diagnostics: &mut Diagnostics) -> Vec<String> {
    let mut exposed = Vec::new();
    // Ranges may overlap, so deduplicate the ports.
    let mut seen = std::collections::BTreeSet::new();
    for text in fields.texts("expose") {
        let (range, protocol) = text.split_once('/').unwrap_or((&text, ""));
        match (model::port::parse_range(range), model::port::parse_protocol(protocol)) {
            (Some(range), Ok(protocol)) if range.first > 0 => {
                let new = (range.first..=range.last).filter(|port| seen.insert((*port, protocol)));
                exposed.extend(new.map(|port| format!("{port}/{protocol}")));
            }
            (Some(_), _) => {
                fields.no_effect("expose", format!("{text:?} is not a TCP, UDP or SCTP port"), diagnostics);
            }
            _ => {
                fields.invalid("expose", format!("invalid port {text:?}: expected PORT[-PORT][/PROTOCOL]"), diagnostics)
            }
        }
    }
    exposed
}
