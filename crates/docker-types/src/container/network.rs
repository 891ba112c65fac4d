//! The `NetworkSettings` section of `container inspect`: addresses and published ports.

use std::collections::BTreeMap;

use api::node::{Container, NamedAttachment};
use api::types::network_mode::Mode;
use api::types::{AttachmentSpec, PortSpec};

use crate::convert::fields::{key_values, non_empty};
use crate::convert::summary;
use crate::types::{EndpointIpamConfig, EndpointSettings, NetworkSettings, PortBinding, PortMap};

/// The name of the default network.
const BRIDGE: &str = "bridge";

pub fn network_settings(container: &Container) -> NetworkSettings {
    let is_up = summary::is_up(container);
    // The top-level addresses predate user-defined networks, and describe only the default one.
    let first =
        container.attachments.iter().find(|on| is_up && on.network == BRIDGE).map(addresses).unwrap_or_default();
    let network = |attachment: &NamedAttachment| (attachment.network.clone(), endpoint(container, attachment));
    let bare = summary::addressless_network(container).map(|name| NamedAttachment {
        network: name.into(),
        network_id: container.mode_network_id.clone(),
        ..Default::default()
    });

    NetworkSettings {
        sandbox_id: if is_up { container.id.clone() } else { String::new() },
        sandbox_key: sandbox_key(container),
        ports: if is_up { bindings(container) } else { PortMap::default() },
        endpoint_id: if first.v4.is_empty() && first.v6.is_empty() { String::new() } else { container.id.clone() },
        gateway: first.gateway,
        global_ipv6_address: first.v6,
        global_ipv6_prefix_len: first.v6_prefix,
        ip_address: first.v4,
        ip_prefix_len: first.v4_prefix,
        ipv6_gateway: first.v6_gateway,
        mac_address: first.mac,
        networks: container.attachments.iter().chain(&bare).map(network).collect(),
        ..NetworkSettings::default()
    }
}

/// Returns the path of a running container's network namespace, or an empty string if it is not running.
fn sandbox_key(container: &Container) -> String {
    let pid = container.status.as_ref().filter(|_| summary::is_up(container)).and_then(|status| status.pid);
    pid.map(|pid| format!("/proc/{pid}/ns/net")).unwrap_or_default()
}

#[derive(Default)]
struct Addresses {
    mac: String,
    v4: String,
    v4_prefix: u32,
    v6: String,
    v6_prefix: u32,
    gateway: String,
    v6_gateway: String,
}

fn addresses(attachment: &NamedAttachment) -> Addresses {
    let is_v6 = |address: &&String| address.contains(':');
    let v4 = attachment.addresses.iter().find(|address| !is_v6(address)).cloned().unwrap_or_default();
    let v6 = attachment.addresses.iter().find(is_v6).cloned().unwrap_or_default();
    Addresses {
        mac: attachment.mac.clone(),
        v4,
        v4_prefix: attachment.prefix,
        v6,
        v6_prefix: attachment.prefix6,
        gateway: attachment.gateway.clone(),
        v6_gateway: attachment.gateway6.clone(),
    }
}

fn endpoint(container: &Container, attachment: &NamedAttachment) -> EndpointSettings {
    let is_up = summary::is_up(container);
    let found = if is_up { addresses(attachment) } else { Addresses::default() };
    let requested = attachment_specs(container, &attachment.network).next();
    EndpointSettings {
        ipam_config: requested.map(ipam_config).and_then(non_empty),
        links: non_empty(links(container, &attachment.network)),
        aliases: non_empty(aliases(container, attachment)),
        mac_address: non_empty(found.mac).or_else(|| requested?.mac_address.clone()).unwrap_or_default(),
        driver_opts: options(container, &attachment.network),
        gw_priority: requested.map_or(0, |spec| spec.gateway_priority),
        network_id: if summary::has_started(container) { attachment.network_id.clone() } else { String::new() },
        // A container has only one endpoint per network, so the container ID also serves as the endpoint ID.
        endpoint_id: if is_up { container.id.clone() } else { String::new() },
        gateway: found.gateway,
        ip_address: found.v4,
        ip_prefix_len: found.v4_prefix,
        ipv6_gateway: found.v6_gateway,
        global_ipv6_address: found.v6,
        global_ipv6_prefix_len: found.v6_prefix,
        dns_names: non_empty(dns_names(container, attachment)),
    }
}

/// Returns the container's aliases on a network. Compose also makes the container's name an alias.
fn aliases(container: &Container, attachment: &NamedAttachment) -> Vec<String> {
    let is_compose = container.labels.contains_key(model::compose_label::CONFIG_HASH)
        && container.labels.contains_key(model::compose_label::VERSION);
    let name = dns_names(container, attachment)
        .into_iter()
        .next()
        .filter(|name| is_compose && !attachment.aliases.contains(name));
    name.into_iter().chain(attachment.aliases.iter().cloned()).collect()
}

/// Returns the container's names on a network. The default network and the network modes `host` and `none` have no DNS.
fn dns_names(container: &Container, attachment: &NamedAttachment) -> Vec<String> {
    if [BRIDGE, "host", "none"].contains(&attachment.network.as_str()) {
        return Vec::new();
    }

    let short = container.id.chars().take(12).collect();
    let hostname = container.spec.as_ref().and_then(|spec| spec.hostname.clone());
    let all = [container.name.clone()].into_iter().chain(attachment.aliases.iter().cloned()).chain([short]);
    let mut names = Vec::new();
    for name in all.chain(hostname) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Returns the attachment options that were requested for a container on `network`.
pub fn attachment_specs<'a>(container: &'a Container, network: &'a str) -> impl Iterator<Item = &'a AttachmentSpec> {
    let specs = match container.network.as_ref().and_then(|network| network.mode.as_ref()) {
        Some(Mode::Networks(specs)) => specs.attachments.as_slice(),
        _ => &[],
    };
    specs.iter().filter(move |spec| spec.network == network)
}

fn ipam_config(spec: &AttachmentSpec) -> EndpointIpamConfig {
    EndpointIpamConfig {
        ipv4_address: spec.ipv4_address.clone(),
        ipv6_address: spec.ipv6_address.clone(),
        link_local_ips: spec.link_local.clone(),
    }
}

/// Returns the driver options of the endpoint, if it has any.
fn options(container: &Container, network: &str) -> Option<BTreeMap<String, String>> {
    let spec = attachment_specs(container, network).find(|spec| !spec.sysctls.is_empty())?;
    let mut settings = key_values(&spec.sysctls);
    settings.sort();
    Some(BTreeMap::from([("com.docker.network.endpoint.sysctls".into(), settings.join(","))]))
}

/// Returns the links on a network as `NAME:ALIAS`.
fn links(container: &Container, network: &str) -> Vec<String> {
    let entries = attachment_specs(container, network).flat_map(|spec| &spec.links);
    let mut all: Vec<String> = entries.map(|(alias, name)| format!("{name}:{alias}")).collect();
    all.sort();
    all
}

/// Formats a container port as `80/tcp`.
pub fn port_key(port: &PortSpec) -> String {
    format!("{}/{}", port.target, summary::protocol(port))
}

/// Returns the exposed ports and the host addresses that they are published on.
fn bindings(container: &Container) -> PortMap {
    let mut bindings: PortMap = summary::exposed(container).into_iter().map(|port| (port, None)).collect();
    for port in &container.ports {
        let entry = bindings.0.entry(port_key(port)).or_default();
        let Some(published) = port.published else { continue };
        for host_ip in summary::host_addresses(container, port) {
            entry.get_or_insert_default().push(PortBinding { host_ip, host_port: published.to_string() });
        }
    }
    bindings
}

/// Returns the port bindings as the user requested them. `HostIp` is empty if no address was given.
pub fn requested_bindings(container: &Container) -> PortMap {
    let mut bindings = PortMap::default();
    let any = model::PortRange::EPHEMERAL;
    for port in &container.ports {
        let number = match (&port.choose_from, port.published) {
            (Some(range), _) if (range.first, range.last) == (any.first.into(), any.last.into()) => String::new(),
            (Some(range), _) => format!("{}-{}", range.first, range.last),
            (None, published) => published.map(|port| port.to_string()).unwrap_or_default(),
        };
        let binding = PortBinding { host_ip: port.host_ip.clone().unwrap_or_default(), host_port: number };
        bindings.0.entry(port_key(port)).or_default().get_or_insert_default().push(binding);
    }
    bindings
}
