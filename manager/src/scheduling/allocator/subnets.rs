//! Allocates a subnet for each network and address family that does not specify one.

use std::collections::BTreeSet;

use model::{AddressPool, ClusterId, IpSubnet, Node, NodeRole};

use crate::state::{Command, State};

/// The default address pool of a swarm, as (base address, pool prefix length, subnet prefix length). It fits 512
/// networks, each with 900 nodes and 1,000 services.
const DEFAULT_POOL: ([u8; 4], u8, u8) = ([10, 128, 0, 0], 9, 18);
/// Prefix lengths of the cluster's IPv6 range and of each subnet in it (RFC 4193, RFC 4291).
const PREFIXES_V6: (u8, u8) = (48, 64);

/// Returns the address pools to use when the user specifies none.
pub fn default_pools() -> Vec<AddressPool> {
    let (address, length, prefix) = DEFAULT_POOL;
    IpSubnet::new(address.into(), length).map(|base| AddressPool { base, prefix }).into_iter().collect()
}

/// Assigns the first free subnet to each network that lacks one. IPv4 subnets come from the cluster's pools, IPv6
/// subnets from its unique local prefix.
pub fn allocate(state: &State, commands: &mut Vec<Command>) {
    let Some(cluster) = &state.cluster else { return };
    let mut lacking =
        state.networks.values().filter(|network| !network.spec.has_required_subnets(&network.subnets)).peekable();

    // Wait for the first node to report its local subnets before choosing any.
    if lacking.peek().is_none() || state.nodes.is_empty() {
        return;
    }

    let mut taken = used_subnets(state);
    let mut forbidden = trusted_used_subnets(state);
    for network in lacking {
        let mut subnets = network.subnets.clone();
        if !network.spec.ipam.no_ipv4 && !subnets.iter().any(IpSubnet::is_ipv4) {
            let free = |used| cluster.address_pools.iter().find_map(|pool| first_free(pool.base, pool.prefix, used));
            subnets.extend(free(&taken).or_else(|| free(&forbidden)));
        }

        if network.spec.ipam.ipv6 && subnets.iter().all(IpSubnet::is_ipv4) {
            let free = |used| ula_prefix(cluster.id).and_then(|base| first_free(base, PREFIXES_V6.1, used));
            subnets.extend(free(&taken).or_else(|| free(&forbidden)));
        }

        if subnets != network.subnets {
            taken.extend(subnets.iter().copied());
            forbidden.extend(subnets.iter().copied());
            commands.push(Command::SetSubnets { network: network.id, subnets, expected_version: network.meta.version });
        }
    }
}

/// Returns the subnets that a new one should not overlap: those of other networks, those granted to stacks, and the
/// local subnets that nodes report.
fn used_subnets(state: &State) -> BTreeSet<IpSubnet> {
    let of_networks = state.networks.values().flat_map(|network| &network.subnets);
    let of_nodes = state.nodes.values().flat_map(|node| node.description.subnets.keys());
    let granted = state.grants.values().flat_map(|grants| &grants.subnets);
    of_networks.chain(of_nodes).chain(granted).copied().collect()
}

/// Returns the used subnets like [`used_subnets`], but ignores those that workers report, so that one worker cannot
/// exhaust the pools. If a chosen subnet overlaps a worker's subnet, the scheduler keeps the network's tasks off that
/// worker.
fn trusted_used_subnets(state: &State) -> BTreeSet<IpSubnet> {
    let is_initialized = state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    let is_trusted = |node: &&Node| !is_initialized || node.spec.role == NodeRole::Manager;
    let of_nodes = state.nodes.values().filter(is_trusted).flat_map(|node| node.description.subnets.keys());
    state.networks.values().flat_map(|network| &network.subnets).chain(of_nodes).copied().collect()
}

/// Describes the cluster's address pools for an error message if all of them are exhausted. Returns `None` otherwise.
pub fn exhausted_pools(state: &State) -> Option<String> {
    let taken = trusted_used_subnets(state);
    let pools = &state.cluster.as_ref()?.address_pools;
    let has_none = pools.iter().all(|pool| first_free(pool.base, pool.prefix, &taken).is_none());
    let holder = |base: IpSubnet| {
        let mut all = state.nodes.values().flat_map(|node| node.description.subnets.iter().map(move |has| (node, has)));
        let (node, (subnet, holder)) = all.find(|(_, (subnet, _))| subnet.overlaps(&base))?;
        Some(format!(", where node {} uses {subnet} for {holder}", node.name()))
    };

    let named = pools.iter().map(|pool| {
        format!("{} split into /{} subnets{}", pool.base, pool.prefix, holder(pool.base).unwrap_or_default())
    });
    has_none.then(|| named.collect::<Vec<_>>().join(", "))
}

fn first_free(base: IpSubnet, prefix: u8, taken: &BTreeSet<IpSubnet>) -> Option<IpSubnet> {
    let parts = (0u128..).map_while(|index| base.block(prefix, index));
    parts.into_iter().find(|part| !taken.iter().any(|other| other.overlaps(part)))
}

/// Returns the cluster's IPv6 unique local prefix: `fd` followed by 40 bits derived from the random cluster ID.
fn ula_prefix(cluster: ClusterId) -> Option<IpSubnet> {
    let mut octets = [0; 16];
    octets[0] = 0xfd;
    // Hash the ID with FNV-1a, because its first characters alone would have too little entropy.
    let hash = cluster
        .to_string()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    octets[1..6].copy_from_slice(&hash.to_be_bytes()[..5]);
    IpSubnet::new(octets.into(), PREFIXES_V6.0)
}
