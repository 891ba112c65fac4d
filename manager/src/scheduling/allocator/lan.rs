//! Small macvlan and ipvlan ranges, which are leased one address at a time.
//!
//! Such a range often has no more addresses than tasks. The scheduler therefore counts its addresses as a resource, and
//! once all are leased, a node that lacks one gets an idle address of another node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{AttachmentSpec, IpSubnet, Network, NodeId, NodeState, Task, TaskId};

use super::standalone::standalone_containers;
use crate::state::{Command, State};

/// The size of the largest range that is leased one address at a time.
const MAX_ADDRESSES: u128 = 256;

/// Returns whether the subnet is leased one address at a time. On a LAN, a block needs neither a gateway nor a route.
pub fn is_small_lan(network: &Network, subnet: IpSubnet) -> bool {
    network.spec.bypasses_host() && network.spec.ipam.range_of(subnet).size() <= MAX_ADDRESSES
}

/// Returns a block for each address of a small range that a container can have.
pub fn lan_blocks(network: &Network, subnet: IpSubnet) -> impl Iterator<Item = IpSubnet> {
    let ipam = &network.spec.ipam;
    let router = ipam.gateways.iter().copied().find(|gateway| subnet.contains(*gateway)).or_else(|| subnet.nth(1));
    let width = if subnet.is_ipv4() { 32 } else { 128 };
    let range = ipam.range_of(subnet);
    (0u128..).map_while(move |index| range.block(width, index)).filter(move |block| {
        subnet.is_usable(block.network()) && !ipam.reserved().chain(router).any(|address| block.contains(address))
    })
}

/// Returns a small range of `network` that has no address for `task` on `node`. `placed` lists the tasks that were
/// assigned in this scheduling pass, and are not in the state yet.
pub fn full_range(state: &State, network: &Network, task: &Task, node: NodeId, placed: &[&Task]) -> Option<IpSubnet> {
    let is_full = |pool: &Pool<'_>| {
        if !pool.is_dynamic(task) && network.leases.contains_key(&node) {
            return false;
        }

        let held = |(holder, usage): (NodeId, Usage)| match holder == node {
            true => usage.needed,
            false => usage.needed.max(usage.leased - usage.idle.len()),
        };
        let held: usize = pool.usage(state, Some(task.id)).into_iter().map(held).sum();
        held + placed.iter().filter(|other| pool.attachment(other).is_some()).count() >= pool.size
    };
    Pool::all(network).find(is_full).map(|pool| pool.first_range)
}

/// Returns the commands that move idle addresses of a fully leased range to the nodes that lack some.
pub fn reclaim(state: &State, network: &Network) -> Vec<Command> {
    let mut changed: BTreeMap<NodeId, Vec<IpSubnet>> = BTreeMap::new();
    let mut commands = Vec::new();
    for (block, from, to) in Pool::all(network).flat_map(|pool| pool.transfers(state)) {
        for node in [from, to] {
            let blocks = changed.entry(node).or_insert_with(|| network.leases.get(&node).cloned().unwrap_or_default());
            blocks.retain(|other| *other != block);
            blocks.extend((node == to).then_some(block));

            let expected_version = network.meta.version;
            commands.push(Command::SetLease { network: network.id, node, blocks: blocks.clone(), expected_version });
        }
    }
    commands
}

/// The addresses of one family of a network, if all its ranges are small.
struct Pool<'a> {
    network: &'a Network,
    first_range: IpSubnet,
    size: usize,
}

/// A node's use of a pool.
struct Usage {
    leased: usize,
    needed: usize,
    /// The leased addresses that the node can give up.
    idle: Vec<IpSubnet>,
}

impl<'a> Pool<'a> {
    fn all(network: &'a Network) -> impl Iterator<Item = Self> {
        [true, false].into_iter().filter_map(move |is_ipv4| {
            let subnets = || network.subnets.iter().copied().filter(|subnet| subnet.is_ipv4() == is_ipv4);
            let first = subnets().next().filter(|_| subnets().all(|subnet| is_small_lan(network, subnet)))?;
            let size = subnets().flat_map(|subnet| lan_blocks(network, subnet)).count();
            Some(Self { network, first_range: network.spec.ipam.range_of(first), size })
        })
    }

    fn attachment<'t>(&self, task: &'t Task) -> Option<&'t AttachmentSpec> {
        task.spec.network.attachments().iter().find(|on| !on.local && on.network == self.network.spec.name)
    }

    fn static_address(&self, task: &Task) -> Option<IpAddr> {
        self.attachment(task).and_then(|on| if self.first_range.is_ipv4() { on.ipv4_address } else { on.ipv6_address })
    }

    fn is_dynamic(&self, task: &Task) -> bool {
        self.static_address(task).is_none()
    }

    /// Returns the usage of each node that has a lease or a task, not counting the task `except`.
    fn usage(&self, state: &State, except: Option<TaskId>) -> BTreeMap<NodeId, Usage> {
        let tasks = state.services_on(&self.network.spec.name).flat_map(|service| state.tasks_of(service.id));
        let nodes = BTreeSet::from_iter(tasks.filter_map(|task| task.node).chain(self.network.leases.keys().copied()));
        nodes.into_iter().map(|node| (node, self.usage_of(state, node, except))).collect()
    }

    fn usage_of(&self, state: &State, node: NodeId, except: Option<TaskId>) -> Usage {
        let id = self.network.id;
        let attached = state.nodes.get(&node).into_iter().flat_map(|node| &node.description.attached);
        let attached = Vec::from_iter(attached.filter(|on| on.network == id));
        let mut used = BTreeSet::from_iter(attached.iter().flat_map(|on| on.addresses.clone()));

        let mut has_tasks = false;
        let mut starting = (standalone_containers(state, self.network, node) as usize).saturating_sub(attached.len());
        let tasks = state.tasks_on(node).filter(|task| task.needs_networks() && Some(task.id) != except);
        for task in tasks.filter(|task| self.attachment(task).is_some()) {
            let reported = task.status.container.iter().flat_map(|it| &it.attachments).find(|on| on.network == id);
            has_tasks = true;
            starting += usize::from(reported.is_none_or(|on| on.addresses.is_empty()) && self.is_dynamic(task));
            used.extend(reported.into_iter().flat_map(|on| on.addresses.clone()).chain(self.static_address(task)));
        }

        let blocks = self.network.leases.get(&node).into_iter().flatten();
        let blocks = blocks.filter(|block| block.is_ipv4() == self.first_range.is_ipv4());
        let (busy, mut idle): (Vec<IpSubnet>, _) = blocks.partition(|block| used.contains(&block.network()));
        let leased = busy.len() + idle.len();

        // Only a node with a lease learns of the network, so a task with a static address needs one too.
        let needed = (busy.len() + starting).max(has_tasks.into());
        // A container that has not reported its address may have taken any.
        idle.truncate(if starting == 0 { leased.saturating_sub(needed) } else { 0 });
        Usage { leased, needed, idle }
    }

    /// Returns each address that should move, with its current and its next node.
    fn transfers(&self, state: &State) -> Vec<(IpSubnet, NodeId, NodeId)> {
        let usage = self.usage(state, None);
        if usage.values().map(|usage| usage.leased).sum::<usize>() < self.size {
            return Vec::new();
        }

        // A lost node may still answer on the LAN, so its addresses are taken last.
        let mut idle = Vec::from_iter(usage.iter().flat_map(|(node, it)| it.idle.iter().map(|block| (*block, *node))));
        idle.sort_by_key(|(_, node)| state.nodes.get(node).is_none_or(|node| node.state != NodeState::Ready));

        let known = usage.iter().filter(|(node, _)| state.nodes.contains_key(*node));
        let lacking = known.flat_map(|(node, it)| std::iter::repeat_n(*node, it.needed.saturating_sub(it.leased)));
        idle.into_iter().zip(lacking).map(|((block, from), to)| (block, from, to)).collect()
    }
}
