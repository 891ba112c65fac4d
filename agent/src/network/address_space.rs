//! The subnets that are available to this node's local networks, and the addresses of its default network.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::ipam::{AddressSpace, LocalNetworkConfig, UsedSubnet, default_pools};
use model::{AddressPool, AddressRange, IpSubnet, LocalNetwork, NetworkDriver, NetworkId, NodeId, Timestamp};
use net::plan::{Family, NodeKey};

use super::resolved::ResolvedNetwork;
use super::{BRIDGE, predefined_id};
use crate::db::LoadedState;
use crate::paths::Paths;
use crate::{Error, Result, clock};

/// Prefix lengths of a node's IPv6 ULA prefix and of each subnet in it (RFC 4193, RFC 4291).
const PREFIXES_V6: (u8, u8) = (48, 64);

/// The files that list the host's name servers. With systemd-resolved, the first lists only the local stub.
const RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// Returns the space from which a new network of `node` gets its subnets. `host` lists the host's subnets.
pub fn address_space(
    config: &LocalNetworkConfig,
    node: NodeId,
    taken: Vec<UsedSubnet>,
    host: &[(IpSubnet, String)],
) -> AddressSpace {
    let lacks = |is_ipv4: bool| config.pools.iter().all(|pool| pool.base.is_ipv4() != is_ipv4);
    let defaults = default_pools().into_iter().chain(ula_pool(node)).filter(|pool| lacks(pool.base.is_ipv4()));
    let pools = config.pools.iter().copied().chain(defaults).collect();
    AddressSpace { pools, taken, avoided: host.iter().map(|(subnet, _)| *subnet).chain(name_servers()).collect() }
}

fn name_servers() -> impl Iterator<Item = IpSubnet> {
    let texts = RESOLV_CONFS.into_iter().filter_map(|path| std::fs::read_to_string(path).ok());
    let servers = texts.flat_map(|text| net::dns::parse_resolv_conf(&text)).map(|server| server.ip());
    servers.filter_map(|address: IpAddr| IpSubnet::new(address, Family::of(address).width()))
}

/// Derives the node's unique local address prefix (RFC 4193), from which its IPv6 subnets are chosen.
fn ula_pool(node: NodeId) -> Option<AddressPool> {
    let digest = ring::digest::digest(&ring::digest::SHA256, format!("ula {node}").as_bytes());
    let mut octets = [0; 16];
    octets[0] = 0xfd;
    octets[1..6].copy_from_slice(digest.as_ref().get(..5)?);
    Some(AddressPool { base: IpSubnet::new(octets.into(), PREFIXES_V6.0)?, prefix: PREFIXES_V6.1 })
}

/// Returns the single address of `host` that lies in `subnet`, with its interface. Such an address is the host's own or
/// that of a router, so a network with this subnet could cut the host off.
pub fn host_address_in(subnet: IpSubnet, host: &[(IpSubnet, String)]) -> Option<&(IpSubnet, String)> {
    host.iter().find(|(other, _)| other.size() == 1 && subnet.overlaps(other))
}

/// Labels `subnets` as those of the network `name`.
pub(crate) fn used_by(name: &str, subnets: impl Iterator<Item = IpSubnet>) -> Vec<UsedSubnet> {
    subnets.map(|subnet| UsedSubnet { owner: format!("network {name}"), subnet }).collect()
}

/// Removes the stored default network from `contents`, and returns the one that this daemon uses. The addresses stay
/// as they were while containers are running on the network.
///
/// # Errors
/// Returns [`Error::Network`] if the configured addresses are inconsistent or belong to another network, or if the
/// name of the bridge is in use.
pub fn default_network(
    node: NodeId,
    config: &LocalNetworkConfig,
    paths: &Paths,
    contents: &mut LoadedState,
) -> Result<LocalNetwork> {
    let id = predefined_id(BRIDGE, node);
    let stored = contents.local_networks.remove(&id);
    let created_at = stored.as_ref().map_or_else(clock::wall, |network| network.created_at);
    let previous = stored.map(|network| network.pools).unwrap_or_default();
    let chosen = choose_pools(node, config, &previous, contents);
    let pools = if previous.is_empty() || !is_in_use(id, paths, contents) {
        chosen?
    } else {
        if chosen.ok().as_ref() != Some(&previous) {
            tracing::warn!(
                "the default network keeps its addresses because containers are running on it; stop them and restart the daemon to change the addresses"
            );
        }
        previous
    };

    let network =
        LocalNetwork { created_at, options: config.bridge.options.clone(), ..minimal_network(id, BRIDGE, pools) };
    if let NetworkDriver::Bridge { name: Some(name) } = ResolvedNetwork::from(&network).link.link {
        check_bridge_name(&NodeKey::from_node_id(node), &name, contents.local_networks.values())
            .map_err(|reason| Error::Network { name: BRIDGE.into(), reason })?;
    }
    Ok(network)
}

/// Checks that a bridge name belongs neither to one of the `networks` nor to another interface of the host.
pub(super) fn check_bridge_name<'a>(
    key: &NodeKey,
    name: &str,
    mut networks: impl Iterator<Item = &'a LocalNetwork>,
) -> Result<(), String> {
    let link = NetworkDriver::Bridge { name: Some(name.into()) };
    if let Some(other) = networks.find(|other| ResolvedNetwork::from(*other).link.link == link) {
        return Err(format!("network {} already has a bridge named {name}: choose a different name", other.name));
    }
    match net::netlink::is_foreign_device(key, name).map_err(|error| error.to_string())? {
        true => Err(net::Error::BridgeNameInUse { name: name.into() }.to_string()),
        false => Ok(()),
    }
}

fn choose_pools(
    node: NodeId,
    config: &LocalNetworkConfig,
    previous: &[AddressRange],
    contents: &LoadedState,
) -> Result<Vec<AddressRange>> {
    let assigned = contents.networks.networks.values().filter(|network| network.name != BRIDGE);
    let assigned = assigned.flat_map(|network| used_by(&network.name, network.subnets.iter().copied()));
    let local = contents.local_networks.values().filter(|network| !network.is_config_only());
    let local = local.flat_map(|network| used_by(&network.name, network.pools.iter().map(|pool| pool.subnet)));
    // If the kernel cannot be queried, any overlap is reported when the network is set up.
    let host = net::netlink::host_subnets(&NodeKey::from_node_id(node)).unwrap_or_default();
    let space = address_space(config, node, assigned.chain(local).collect(), &host);
    // The daemon must start even if the host routes all pools. The overlap is then reported in the same way.
    let overlapping = |_| config.bridge.pools(previous, &AddressSpace { avoided: Vec::new(), ..space.clone() });
    let pools = config.bridge.pools(previous, &space).or_else(overlapping);
    pools.map_err(|error| Error::Network { name: BRIDGE.into(), reason: error.to_string() })
}

/// Returns whether a container on the network still has its network namespace. After a reboot, none has.
fn is_in_use(network: NetworkId, paths: &Paths, contents: &LoadedState) -> bool {
    let attached = contents.containers.iter().filter(|it| it.attachments.iter().any(|on| on.network == network));
    // The latest run may have started before its generation was stored.
    let runs = attached
        .flat_map(|it| [0, 1].map(|ahead| paths.netns(it.id, it.sandbox_number(it.lifecycle.generation + ahead))));
    runs.into_iter().any(|netns| netns.exists())
}

/// Returns a network that has only an ID, a name and addresses.
pub(super) fn minimal_network(id: NetworkId, name: &str, pools: Vec<AddressRange>) -> LocalNetwork {
    LocalNetwork {
        id,
        name: name.into(),
        created_at: Timestamp(0),
        labels: BTreeMap::new(),
        driver: String::new(),
        options: BTreeMap::new(),
        internal: false,
        attachable: false,
        pools,
        ipam_options: BTreeMap::new(),
        config_from: None,
    }
}
