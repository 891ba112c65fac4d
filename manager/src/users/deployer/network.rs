//! The networks, attachments and published ports that a deployer may use.

use std::net::SocketAddr;

use model::{AttachmentSpec, Ipam, NetworkMode, NetworkSpec, PortSpec};

use super::{Forbidden, Verdict, forbid};
use crate::state::{BRIDGE, State};

/// The driver options that affect only the network's own containers.
const OPTIONS: [&str; 2] = ["encrypted", "com.docker.network.driver.mtu"];

/// Checks a network that a deployer creates or changes. Its subnets also need a grant.
pub fn check_network(spec: &NetworkSpec) -> Verdict {
    let NetworkSpec {
        subnets,
        options,
        ipam,
        config_from,
        ingress,
        name: _,
        driver: _,
        labels: _,
        stack: _,
        internal: _,
        attachable: _,
    } = spec;
    let Ipam { gateways, ranges, auxiliary, no_ipv4: _, ipv6: _, options: _ } = ipam;
    check_driver(spec)?;
    if let Some(option) = options.keys().find(|option| !OPTIONS.contains(&option.as_str())) {
        return Err(Forbidden::entry("driver_opts", "the driver option", option));
    }

    let mut addresses = gateways.iter().chain(auxiliary.values());
    let are_inside = addresses.all(|address| subnets.iter().any(|subnet| subnet.contains(*address)))
        && ranges.iter().all(|range| subnets.iter().any(|subnet| subnet.covers(range)));
    forbid([
        (!are_inside, "ipam", "addresses outside the network's subnets"),
        (config_from.is_some(), "networks", "a node's config-only network"),
        (*ingress, "networks", "an ingress network"),
    ])
}

/// Rejects the drivers that attach containers to an interface of the host.
pub fn check_driver(spec: &NetworkSpec) -> Verdict {
    match spec.driver.as_str() {
        "" | "overlay" => Ok(()),
        driver => Err(Forbidden::entry("networks", "the network driver", driver)),
    }
}

/// Checks that a container has its own network namespace, attached only to networks that the managers know.
pub fn check_mode(mode: &NetworkMode) -> Verdict {
    match mode {
        NetworkMode::None => Ok(()),
        NetworkMode::Host => Err(Forbidden::new("network_mode,networks", "the host network")),
        NetworkMode::Container(_) | NetworkMode::Service(_) => {
            Err(Forbidden::new("network_mode", "the network namespace of another container"))
        }
        NetworkMode::Networks(attachments) => attachments.iter().try_for_each(check_attachment),
    }
}

fn check_attachment(attachment: &AttachmentSpec) -> Verdict {
    #[rustfmt::skip]
    let AttachmentSpec {
        // The state machine keeps static addresses out of other networks' subnets.
        ipv4_address: _, ipv6_address: _, aliases: _, links: _, mac_address: _, gateway_priority: _,
        network, interface_name, sysctls, link_local, local,
    } = attachment;

    let plain = AttachmentSpec { network: network.clone(), ..AttachmentSpec::default() };
    forbid([
        (*local, "networks", "a node-local network"),
        // A link on the default bridge copies the other container's environment.
        (network == BRIDGE && *attachment != plain, "networks", "links, aliases or addresses on the default bridge"),
        (!link_local.is_empty(), "networks", "link_local_ips"),
        (
            interface_name.as_ref().is_some_and(|it| !model::is_valid_interface_name(it)),
            "networks",
            "an invalid interface name",
        ),
        (
            sysctls.iter().any(|(key, value)| model::check_endpoint_sysctl(key, value).is_err()),
            "networks",
            "an invalid sysctl",
        ),
    ])
}

/// Rejects published ports that would receive the cluster's own traffic. No grant allows those.
pub fn check_ports(state: &State, ports: &[PortSpec]) -> Verdict {
    let managers =
        state.nodes.raft_members().filter_map(|node| node.manager.as_ref()?.address.parse::<SocketAddr>().ok());
    let mut reserved: Vec<u16> = managers.map(|address| address.port()).collect();
    reserved.extend(state.cluster.iter().map(|cluster| cluster.data_path_port).chain([api::client::TLS_PORT]));
    for PortSpec { published, choose_from, host_ip: _, target: _, protocol: _, mode: _, name: _, snat: _ } in ports {
        let may_take =
            |port: u16| *published == Some(port) || choose_from.is_some_and(|it| (it.first..=it.last).contains(&port));
        if let Some(port) = reserved.iter().find(|port| may_take(**port)) {
            return Err(Forbidden::entry("ports", "the cluster's own port", port));
        }
    }
    Ok(())
}
