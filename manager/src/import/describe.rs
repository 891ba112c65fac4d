//! Describes an import for the operator who approves it. Secret values and environment variables are omitted.

use std::collections::BTreeSet;

use model::{
    CgroupnsMode, ContainerSpec, FirewallAction, FirewallRule, IpSubnet, LocalState, Mount, MountSource, NetworkMode,
    NetworkSpec, PortSpec, SeccompProfile, ServiceSpec,
};

/// A heading line and its `label: values` lines.
type Block = Vec<String>;

/// Returns a readable description of the import. All text from the node is escaped, so it cannot add lines or control
/// the terminal.
pub(super) fn describe(projects: &LocalState) -> String {
    let LocalState { networks, secrets, configs, services, tasks: _, firewall, releases } = projects;
    let current_services = services.iter().map(|it| service(&it.spec, &it.endpoint.ports));
    let current_networks = networks.iter().map(|it| network(&it.spec, &it.subnets));
    let secrets = secrets.iter().map(|it| secret_or_config(&it.spec.name, &it.spec.stack, it.superseded));
    let configs = configs.iter().map(|it| secret_or_config(&it.spec.name, &it.spec.stack, it.superseded));

    let released = releases.iter().flat_map(|release| &release.services);
    let earlier = services.iter().filter_map(|it| it.previous_spec()).chain(released).map(|spec| service(spec, &[]));
    let released = releases.iter().flat_map(|release| &release.networks).map(|spec| network(spec, &[]));
    let mut earlier: BTreeSet<Block> = earlier.chain(released).collect();
    let unchanged = services.iter().map(|it| service(&it.spec, &[]));
    for block in unchanged.chain(networks.iter().map(|it| network(&it.spec, &[]))) {
        earlier.remove(&block);
    }

    let sections: [(&str, Vec<Block>); 7] = [
        (
            "Projects (their services will receive the secrets of any later deployment with the same project name)",
            stacks(projects),
        ),
        ("Services (they run only on the joining node)", current_services.collect()),
        ("Networks", current_networks.collect()),
        ("Secrets", secrets.collect()),
        ("Configs", configs.collect()),
        ("Firewall rules (for the joining node's ports)", firewall.rules().iter().map(rule).collect()),
        ("Earlier versions (restored by a rollback)", earlier.into_iter().collect()),
    ];
    let mut text = String::new();
    for (title, blocks) in sections.into_iter().filter(|(_, blocks)| !blocks.is_empty()) {
        text += &format!("{title}:\n");
        for (index, line) in blocks.iter().flat_map(|block| block.iter().enumerate()) {
            text += &format!("{}{}\n", if index == 0 { "  " } else { "    " }, line.escape_debug());
        }
    }
    text
}

fn stacks(projects: &LocalState) -> Vec<Block> {
    projects.stacks().into_iter().map(|stack| vec![stack.to_owned()]).collect()
}

fn heading(name: &str, stack: Option<&str>) -> String {
    stack.map_or_else(|| name.to_owned(), |stack| format!("{name} (project {stack})"))
}

fn block<const N: usize>(heading: String, fields: [(&str, Vec<String>); N]) -> Block {
    let fields = fields.into_iter().filter(|(_, values)| !values.is_empty());
    std::iter::once(heading).chain(fields.map(|(label, values)| format!("{label}: {}", values.join(", ")))).collect()
}

fn to_strings<T: ToString>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn secret_or_config(name: &str, stack: &Option<String>, superseded: bool) -> Block {
    vec![heading(name, stack.as_deref()) + if superseded { ", earlier version" } else { "" }]
}

fn service(spec: &ServiceSpec, allocated: &[PortSpec]) -> Block {
    let container = &spec.container;
    let mode = spec.mode.as_str();
    let networks = match &spec.network {
        NetworkMode::None => Vec::new(),
        NetworkMode::Host => to_strings(["host"]),
        NetworkMode::Container(name) => vec![format!("container:{name}")],
        NetworkMode::Service(name) => vec![format!("service:{name}")],
        NetworkMode::Networks(attachments) => to_strings(attachments.iter().map(|on| &on.network)),
    };
    let ports: BTreeSet<String> = spec.ports.iter().chain(allocated).map(port).collect();
    let is_named = spec.container_name.is_some() || spec.container_prefix.is_some();
    let fields = [
        ("image", to_strings([&container.image])),
        ("replicas", vec![spec.mode.slots().map_or_else(|| mode.to_owned(), |slots| format!("{slots} ({mode})"))]),
        ("schedule", to_strings(&spec.schedule)),
        ("container name", to_strings(is_named.then(|| spec.container_name_of(1)))),
        ("privileges", privileges(container)),
        ("mounts", container.mounts.iter().map(mount).collect()),
        ("ports", to_strings(ports)),
        ("routes", spec.routes.iter().map(model::RouteSpec::name).collect()),
        ("networks", networks),
        ("secrets", to_strings(container.secrets.iter().map(|file| &file.secret).chain(spec.route_secrets()))),
        ("configs", to_strings(container.configs.iter().map(|file| &file.config))),
        ("placement", to_strings(&spec.placement.constraints)),
    ];
    block(heading(&spec.name, spec.stack.as_ref().map(|member| member.stack.as_str())), fields)
}

fn privileges(container: &ContainerSpec) -> Vec<String> {
    let security = &container.security;
    let switches = [
        (container.privileged, "privileged"),
        (container.post_start.iter().chain(&container.pre_stop).any(|hook| hook.privileged), "privileged hook"),
        (container.cgroupns == CgroupnsMode::Host, "cgroup=host"),
        (security.seccomp == SeccompProfile::Unconfined, "seccomp=unconfined"),
        (matches!(security.seccomp, SeccompProfile::Custom(_)), "custom seccomp profile"),
        (security.systempaths_unconfined, "systempaths=unconfined"),
        (security.writable_cgroups, "writable-cgroups"),
        (!container.device_requests.is_empty(), "device requests"),
    ];
    let namespaces = [
        ("pid", container.pid.to_string()),
        ("ipc", container.ipc.to_string()),
        ("uts", container.uts.to_string()),
        ("userns", container.userns.to_string()),
    ];
    let shared = namespaces.iter().filter(|(_, mode)| mode == "host" || mode.starts_with("container:"));
    let values = (shared.map(|(key, mode)| (*key, mode)))
        .chain(container.cap_add.iter().map(|name| ("cap_add", name)))
        .chain(container.devices.iter().map(|device| ("device", &device.source)))
        .chain(container.device_cgroup_rules.iter().map(|rule| ("device_cgroup_rule", rule)))
        .chain(security.apparmor.iter().map(|profile| ("apparmor", profile)))
        .chain(security.labels.iter().map(|label| ("label", label)))
        .chain(container.cgroup_parent.iter().map(|parent| ("cgroup_parent", parent)))
        .chain(container.runtime.iter().map(|runtime| ("runtime", runtime)));
    let switches = switches.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_owned());
    switches.chain(values.map(|(key, value)| format!("{key}={value}"))).collect()
}

fn mount(mount: &Mount) -> String {
    let source = match &mount.source {
        MountSource::Volume { name, spec, .. } => {
            let device = spec.driver_opts.get("device").map(|device| format!(" (device {device})"));
            format!("volume {}{}", name.as_deref().unwrap_or("(anonymous)"), device.unwrap_or_default())
        }
        MountSource::Bind { path, .. } => format!("bind {path}"),
        MountSource::Tmpfs { .. } => "tmpfs".to_owned(),
        MountSource::Image { image, .. } => format!("image {image}"),
        MountSource::VolumesOf { container } => return format!("volumes of {container}"),
    };
    format!("{source} at {}{}", mount.target, if mount.read_only { " (read-only)" } else { "" })
}

fn port(port: &PortSpec) -> String {
    let address = port.host_ip.map_or_else(|| "*".to_owned(), |address| address.to_string());
    let published = port.published.map_or_else(|| "any".to_owned(), |number| number.to_string());
    format!("{address}:{published}->{}/{}", port.target, port.protocol)
}

fn network(spec: &NetworkSpec, allocated: &[IpSubnet]) -> Block {
    let subnets: BTreeSet<&IpSubnet> = spec.subnets.iter().chain(allocated).collect();
    let warning = match spec.stack.is_none() || spec.driver == "overlay" {
        true => "attachable, so EVERY node will send its traffic for these subnets to containers",
        false => "managers will send their traffic for these subnets to containers",
    };
    let fields = [
        ("subnets", to_strings(subnets)),
        ("driver", to_strings(Some(&spec.driver).filter(|driver| !driver.is_empty()))),
        ("options", spec.options.iter().map(|(key, value)| format!("{key}={value}")).collect()),
        ("warning", to_strings(spec.attachable.then_some(warning))),
    ];
    block(heading(&spec.name, spec.stack.as_deref()), fields)
}

fn rule(rule: &FirewallRule) -> Block {
    let access = if rule.access == FirewallAction::Allow { "allow" } else { "deny" };
    let source = rule.clients.source.map_or_else(|| "any address".to_owned(), |source| source.to_string());
    let port = rule.clients.port.map_or_else(|| "any port".to_owned(), |(protocol, port)| format!("{port}/{protocol}"));
    vec![format!("{access} {source} to {port}")]
}
