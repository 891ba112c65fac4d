//! Converts containers to the entries of `GET /containers/json`.

use std::collections::BTreeMap;

use api::node::Container;
use model::{ContainerSpec, Timestamp};

use super::inspect::mount_point;
use super::network::{attachment_specs, network_settings};
use super::settings::network_mode;
use crate::convert::fields::non_empty;
use crate::convert::{human, summary};
use crate::types::{ContainerSummary, HealthSummary, HostConfigSummary, NetworkSettingsSummary, PortMap, PortSummary};

/// Builds the entries of a list, including the names that the listed containers have through links to each other.
pub fn container_summaries(containers: Vec<Container>, now: Timestamp) -> Vec<ContainerSummary> {
    let mut links_by_short_id: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for parent in &containers {
        for (alias, target) in attachment_specs(parent, "bridge").flat_map(|spec| &spec.links) {
            links_by_short_id.entry(target.clone()).or_default().push(format!("/{}/{alias}", parent.name));
        }
    }

    let with_links = |container| {
        let mut entry = container_summary(container, now);
        entry.names.extend(entry.id.get(..12).and_then(|id| links_by_short_id.remove(id)).unwrap_or_default());
        entry
    };
    containers.into_iter().map(with_links).collect()
}

/// Builds one entry of a list. `now` determines the durations in `Status`.
pub fn container_summary(container: Container, now: Timestamp) -> ContainerSummary {
    let mut settings = network_settings(&container);
    let network_mode = network_mode(&container);
    for endpoint in settings.networks.0.values_mut() {
        (endpoint.links, endpoint.aliases, endpoint.dns_names) = (None, None, None);
    }

    // One undecodable spec must not hide all containers.
    let spec = container.spec.and_then(|spec| ContainerSpec::try_from(spec).ok()).unwrap_or_default();
    let status = container.status.unwrap_or_default();
    ContainerSummary {
        mounts: container.mounts.iter().map(|mount| mount_point(mount, &spec)).collect(),
        id: container.id,
        names: vec![format!("/{}", container.name)],
        image: spec.image,
        image_id: container.image_id,
        command: human::command_line(&container.args),
        created: Timestamp(container.created_at).unix_seconds(),
        ports: ports(settings.ports),
        size_rw: container.size_rw,
        size_root_fs: container.size_root_fs,
        labels: container.labels,
        state: summary::state(&status).into(),
        status: human::status(&status, now),
        host_config: HostConfigSummary { network_mode, annotations: spec.annotations },
        health: Some(HealthSummary {
            status: non_empty(summary::health(&status)).unwrap_or("none").into(),
            failing_streak: container.failing_streak,
        }),
        network_settings: NetworkSettingsSummary { networks: settings.networks },
    }
}

fn ports(map: PortMap) -> Vec<PortSummary> {
    let mut ports = Vec::new();
    for (port, bindings) in map.0 {
        let (number, protocol) = port.split_once('/').unwrap_or((&port, "tcp"));
        let Ok(private_port) = number.parse() else { continue };
        ports.extend(bindings.unwrap_or_else(|| vec![Default::default()]).into_iter().map(|binding| PortSummary {
            ip: binding.host_ip,
            private_port,
            public_port: binding.host_port.parse().unwrap_or(0),
            protocol: protocol.into(),
        }));
    }
    ports
}
