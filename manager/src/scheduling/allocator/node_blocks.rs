//! Leases address blocks to nodes. A node assigns addresses from its blocks locally, so containers can start without a
//! manager.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, Network, NetworkId, NodeId, Service, Task};

use super::lan::{is_small_lan, lan_blocks};
use crate::scheduling::dirty_set::DirtySet;
use crate::state::{Command, State};

/// Prefix length of a node's IPv4 block: 16 addresses, so a default subnet fits 900 nodes.
const BLOCK_PREFIX: u8 = 28;
/// Prefix length of a block in a small, user-defined subnet: 8 addresses, so a /24 fits 24 nodes.
const SMALL_BLOCK_PREFIX: u8 = 29;
/// Prefix length of the largest single block for a node with many tasks: 64 addresses. Also the minimum size of the VIP
/// block.
const LARGE_BLOCK_PREFIX: u8 = 26;
/// The number of bits by which a node's block prefix is longer than the subnet's prefix. The resulting prefix length is
/// clamped between `BLOCK_PREFIX` and `SMALL_BLOCK_PREFIX`.
const NODE_BLOCK_BITS: u8 = 6;
/// The number of bits by which the VIP block's prefix is longer than the subnet's prefix. This gives 1,024 VIPs in a
/// default subnet.
const VIP_BLOCK_BITS: u8 = 4;
/// The number of addresses reserved for standalone containers on each node. Small networks reserve fewer.
const SPARE_ADDRESSES: u128 = 8;

/// Leases as many address blocks as each node's tasks need, and releases the leases that workers no longer need.
pub fn allocate(state: &State, scope: &DirtySet, commands: &mut Vec<Command>) {
    let mut needs: BTreeMap<(NetworkId, NodeId), u128> = BTreeMap::new();
    let attachable: Vec<&Network> = state.networks.values().filter(|network| network.spec.attachable).collect();
    for node in scope.nodes(state) {
        for network in state.tasks_on(node).flat_map(|task| task_networks(state, task)) {
            *needs.entry((network, node)).or_default() += 1;
        }
        for network in attachable.iter().filter(|network| state.may_attach(network, node)) {
            needs.entry((network.id, node)).or_default();
        }
    }

    // A service pinned to a node may run one-off containers there, even when it has no tasks.
    let mut pinned = BTreeSet::new();
    for service in scope.services(state).filter(|service| !service.removing) {
        let Some(node) = service.spec.placement.node.filter(|node| state.nodes.contains_key(node)) else { continue };
        for attachment in service.spec.network.attachments() {
            if let Some(network) = state.network_of(attachment) {
                pinned.insert((network.id, node));
                needs.entry((network.id, node)).or_default();
            }
        }
    }

    needs.retain(|(network, node), _| state.networks.get(network).is_some_and(|it| state.may_hold_lease(it, *node)));
    release(state, scope, commands);
    if needs.is_empty() {
        return;
    }

    let fixed: BTreeSet<IpAddr> = fixed_addresses(state).collect();
    let mut grown: BTreeMap<NetworkId, BTreeSet<IpSubnet>> = BTreeMap::new();
    // A subnet that has no block left for one node has none for the remaining nodes either.
    let mut exhausted: BTreeSet<IpSubnet> = BTreeSet::new();
    for ((network, node), tasks) in needs {
        let Some(network) = state.networks.get(&network) else { continue };
        let taken = grown.entry(network.id).or_insert_with(|| network.leases.values().flatten().copied().collect());
        let mut blocks = network.leases.get(&node).cloned().unwrap_or_default();
        let before = blocks.len();
        let reserved = fixed.iter().copied().chain(network.spec.ipam.reserved()).collect();

        for &subnet in &network.subnets {
            let has_one_offs = network.spec.attachable || pinned.contains(&(network.id, node));
            let wanted = wanted_addresses(state, network, subnet, tasks, has_one_offs);
            while !exhausted.contains(&subnet) {
                let missing = wanted.saturating_sub(usable_addresses(subnet, &blocks, &reserved));
                if missing == 0 {
                    break;
                }
                let Some(block) = free_block(network, subnet, missing, taken, &fixed) else {
                    exhausted.insert(subnet);
                    break;
                };
                taken.insert(block);
                blocks.push(block);
            }
        }

        // A network that the nodes configure has leases without blocks.
        let joins = network.spec.config_from.is_some() && !network.leases.contains_key(&node);
        if blocks.len() > before || joins {
            commands.push(Command::SetLease {
                network: network.id,
                node,
                blocks,
                expected_version: network.meta.version,
            });
        }
    }
}

/// Returns how many addresses of `subnet` a node with this number of tasks should hold.
fn wanted_addresses(state: &State, network: &Network, subnet: IpSubnet, tasks: u128, has_one_offs: bool) -> u128 {
    let size = network.spec.ipam.range_of(subnet).size();
    if !is_small_lan(network, subnet) {
        // The node itself uses the first address of its first block.
        return tasks + SPARE_ADDRESSES.min(size / 64) + 1;
    }
    if !has_one_offs {
        return tasks;
    }

    // Spare addresses must not come out of another node's share.
    let share = lan_blocks(network, subnet).count() / state.nodes.len().max(1);
    (share.max(1) as u128).clamp(tasks, tasks + SPARE_ADDRESSES)
}

/// Releases the address blocks of workers that no longer qualify for a lease (see [`State::may_hold_lease`]).
fn release(state: &State, scope: &DirtySet, commands: &mut Vec<Command>) {
    for node in scope.nodes(state).filter(|node| state.is_worker(*node)) {
        for network in state.networks.values().filter(|network| network.leases.contains_key(&node)) {
            if !state.may_hold_lease(network, node) {
                let expected_version = network.meta.version;
                commands.push(Command::SetLease { network: network.id, node, blocks: Vec::new(), expected_version });
            }
        }
    }
}

fn task_networks<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = NetworkId> + 'a {
    task.spec.network.attachments().iter().filter_map(|a| state.network_of(a)).map(|network| network.id)
}

/// Returns a range of `network` that has no free block, unless `node` already has a lease. Ignores small LAN ranges.
pub fn exhausted_range(network: &Network, node: NodeId) -> Option<IpSubnet> {
    if network.leases.contains_key(&node) {
        return None;
    }
    let full = network.subnets.iter().find(|it| !is_small_lan(network, **it) && !has_free_block(network, **it))?;
    Some(network.spec.ipam.range_of(*full))
}

/// Returns whether the subnet has a free block. Blocks are disjoint multiples of the smallest block size, so adding up
/// their sizes is enough.
fn has_free_block(network: &Network, subnet: IpSubnet) -> bool {
    // Static address reservations may make the remaining blocks unusable.
    if !network.claims.is_empty() {
        let taken = network.leases.values().flatten().copied().collect();
        return free_block(network, subnet, 1, &taken, &BTreeSet::new()).is_some();
    }
    let range = network.spec.ipam.range_of(subnet);
    let services = network_vip_block(network, &range).map_or(0, |part| part.size());
    let leased = network.leases.values().flatten().filter(|block| range.overlaps(block)).map(IpSubnet::size);
    let least = range.block(block_prefix(&range), 0).map_or(0, |part| part.size());
    leased.sum::<u128>() + services + least <= range.size()
}

/// Returns how many addresses of `subnet` a node can use from its blocks, including its own address. Excludes reserved
/// addresses and the subnet's first and last address.
fn usable_addresses(subnet: IpSubnet, blocks: &[IpSubnet], reserved: &BTreeSet<IpAddr>) -> u128 {
    let blocks: Vec<&IpSubnet> = blocks.iter().filter(|block| subnet.contains(block.network())).collect();
    let inside = |address: &IpAddr| blocks.iter().any(|block| block.contains(*address));
    let ends = [0, subnet.size() - 1].into_iter().filter_map(|offset| subnet.nth(offset));
    let unusable = ends.chain(reserved.iter().copied()).filter(inside).collect::<BTreeSet<_>>().len();
    blocks.iter().map(|block| block.size()).sum::<u128>().saturating_sub(unusable as u128)
}

/// Returns a free block for a node that needs `missing` more addresses. The block has at most that many addresses,
/// unless even the smallest block size is larger. Prefers blocks without static addresses, which the node would have to
/// keep free.
fn free_block(
    network: &Network,
    subnet: IpSubnet,
    missing: u128,
    taken: &BTreeSet<IpSubnet>,
    fixed: &BTreeSet<IpAddr>,
) -> Option<IpSubnet> {
    let is_clean = |block: &IpSubnet| !fixed.iter().any(|address| block.contains(*address));
    if is_small_lan(network, subnet) {
        let free = || lan_blocks(network, subnet).filter(|block| !is_taken(taken, block));
        return free().find(is_clean).or_else(|| free().next());
    }

    let range = network.spec.ipam.range_of(subnet);
    let services = network_vip_block(network, &range);
    let least = block_prefix(&range);
    let wanted = if range.is_ipv4() { 32 - missing.max(1).ilog2().min(31) as u8 } else { least };
    let free = |prefix| {
        candidate_blocks(range, prefix, services)
            .filter(|block| !is_taken(taken, block) && !is_node_address_reserved(network, subnet, block))
    };
    let mut prefixes = wanted.max(LARGE_BLOCK_PREFIX).min(least)..=least;
    prefixes.find_map(|prefix| free(prefix).find(is_clean)).or_else(|| free(least).next())
}

/// Returns whether a container has reserved the block's first usable address, which the leasing node needs for itself.
fn is_node_address_reserved(network: &Network, subnet: IpSubnet, block: &IpSubnet) -> bool {
    let is_usable = |at: &IpAddr| *at != subnet.network() && !network.spec.ipam.reserved().any(|other| other == *at);
    let first = (0..block.size()).filter_map(|offset| block.nth(offset)).find(is_usable);
    network.claims.iter().any(|claim| claim.is_active() && Some(claim.address) == first)
}

/// Returns whether `block` overlaps a leased block. Leased blocks are disjoint, so only the last one that starts before
/// the end of `block` can overlap it.
fn is_taken(taken: &BTreeSet<IpSubnet>, block: &IpSubnet) -> bool {
    let width = if block.is_ipv4() { 32 } else { 128 };
    let end = block.nth(block.size() - 1).and_then(|last| IpSubnet::new(last, width));
    end.is_some_and(|end| taken.range(..=end).next_back().is_some_and(|other| other.overlaps(block)))
}

/// Returns all blocks of `range` with this prefix length, except those that overlap the VIP block.
fn candidate_blocks(range: IpSubnet, prefix: u8, services: Option<IpSubnet>) -> impl Iterator<Item = IpSubnet> {
    let parts = (0u128..).map_while(move |index| range.block(prefix, index));
    parts.filter(move |part| !services.is_some_and(|services| services.overlaps(part)))
}

/// Returns the prefix length of the subnet's smallest block. A block covers at most a quarter of a small subnet. An
/// IPv6 subnet has blocks for about 1,000 nodes.
fn block_prefix(subnet: &IpSubnet) -> u8 {
    if !subnet.is_ipv4() {
        return subnet.prefix().saturating_add(10).min(126);
    }
    let prefix = subnet.prefix();
    prefix.saturating_add(NODE_BLOCK_BITS).clamp(BLOCK_PREFIX, SMALL_BLOCK_PREFIX).max(prefix.saturating_add(2)).min(30)
}

/// Returns the VIP block of a network's range, or `None` if the network's containers share one link and need no VIPs.
fn network_vip_block(network: &Network, range: &IpSubnet) -> Option<IpSubnet> {
    if network.spec.is_shared_link() { None } else { vip_block(range) }
}

/// Returns the block of an address range that is reserved for VIPs.
///
/// For IPv4 this is the first sixteenth of the range, but at least 64 addresses or a quarter of the range, whichever is
/// smaller. For IPv6 it is the last block. A small IPv6 range has no VIP block.
pub fn vip_block(subnet: &IpSubnet) -> Option<IpSubnet> {
    let block = block_prefix(subnet);
    if subnet.is_ipv4() {
        let least = LARGE_BLOCK_PREFIX.max(subnet.prefix().saturating_add(2)).min(30);
        return subnet.block(subnet.prefix().saturating_add(VIP_BLOCK_BITS).min(least), 0);
    }
    let bits = block.checked_sub(subnet.prefix()).filter(|bits| *bits >= 2)?;
    subnet.block(block, (1 << bits) - 1)
}

/// Returns the static addresses that users have chosen for containers.
pub fn fixed_addresses(state: &State) -> impl Iterator<Item = IpAddr> + '_ {
    let attachments = state.services.values().flat_map(Service::attachments);
    let of_services =
        attachments.flat_map(|attachment| attachment.ipv4_address.into_iter().chain(attachment.ipv6_address));
    of_services.chain(state.claims().map(|claim| claim.address))
}
