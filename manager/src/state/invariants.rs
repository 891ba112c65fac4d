//! Invariants that every state must satisfy, for property tests and the simulator.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::{IpSubnet, ServiceId, SlotKey, TaskId};

use super::State;
use super::index::{self, Index};

/// An invariant that a state does not satisfy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("task {task} belongs to a service that does not exist")]
    MissingService { task: TaskId },
    #[error("the task and service indexes do not match the objects")]
    IndexMismatch,
    #[error("the name index has no matching entry for {name}")]
    NameNotIndexed { name: String },
    #[error("a name index has a different length than its object map")]
    NameIndexLength,
    #[error("{slot:?} of service {service} has {count} tasks")]
    TooManyTasks { slot: SlotKey, service: ServiceId, count: usize },
    #[error("task {task} runs on a different node than it is pinned to")]
    NotOnPinnedNode { task: TaskId },
    #[error("lease {lease} is outside of network {network}")]
    LeaseOutsideNetwork { lease: IpSubnet, network: String },
    #[error("network {network} has subnets from both the managers and the nodes")]
    SubnetsWithConfig { network: String },
    #[error("{kind} {first} and {second} overlap")]
    Overlap { kind: &'static str, first: IpSubnet, second: IpSubnet },
    #[error("services {first} and {second} share {address}")]
    SharedVip { first: ServiceId, second: ServiceId, address: IpAddr },
    #[error("VIP {address} of service {service} is inside an address block that is leased to a node")]
    LeasedVip { address: IpAddr, service: ServiceId },
}

/// Checks all invariants of a state.
///
/// # Errors
/// Returns the first violation.
pub fn check(state: &State) -> Result<(), Violation> {
    indexes(state)?;
    live_tasks_per_slot(state)?;
    subnets_and_leases(state)?;
    addresses(state)
}

fn indexes(state: &State) -> Result<(), Violation> {
    let mut rebuilt = Index::default();
    for task in state.tasks.values() {
        rebuilt.add_task(task.id, &index::TaskKeys::from_task(task));
        if !state.services.contains_key(&task.service) {
            return Err(Violation::MissingService { task: task.id });
        }
    }

    for service in state.services.values() {
        rebuilt.add_service(service);
    }

    let Index { networks_by_name, secrets_by_name, configs_by_name, .. } = state.index.clone();
    if state.index != (Index { networks_by_name, secrets_by_name, configs_by_name, ..rebuilt }) {
        return Err(Violation::IndexMismatch);
    }

    let names = |name: &String, found: bool| {
        if found { Ok(()) } else { Err(Violation::NameNotIndexed { name: name.clone() }) }
    };
    for network in state.networks.values() {
        names(&network.spec.name, state.index.networks_by_name.get(&network.spec.name) == Some(&network.id))?;
    }

    for secret in state.secrets.values().filter(|secret| !secret.superseded) {
        names(&secret.spec.name, state.secret_named(&secret.spec.name) == Some(secret))?;
    }

    for config in state.configs.values().filter(|config| !config.superseded) {
        names(&config.spec.name, state.config_named(&config.spec.name) == Some(config))?;
    }

    let lengths = [
        (state.services.len(), state.index.services_by_name.len()),
        (state.networks.len(), state.index.networks_by_name.len()),
        (state.secrets.values().filter(|secret| !secret.superseded).count(), state.index.secrets_by_name.len()),
        (state.configs.values().filter(|config| !config.superseded).count(), state.index.configs_by_name.len()),
    ];
    if lengths.iter().any(|(objects, names)| objects != names) {
        return Err(Violation::NameIndexLength);
    }
    Ok(())
}

/// Checks that each slot has at most one live task, or two if the service uses rolling updates.
fn live_tasks_per_slot(state: &State) -> Result<(), Violation> {
    let mut slots: BTreeMap<(ServiceId, SlotKey), usize> = BTreeMap::new();
    for task in state.tasks.values().filter(|task| task.is_live()) {
        let service = state.services.get(&task.service);
        let rolls = service.is_some_and(|service| service.spec.is_swarm());
        let count = slots.entry((task.service, task.slot_key())).or_default();
        *count += 1;
        if *count > 1 + usize::from(rolls) {
            return Err(Violation::TooManyTasks { slot: task.slot_key(), service: task.service, count: *count });
        }
        if task.pinned_node.is_some() && task.node.is_some_and(|node| task.pinned_node != Some(node)) {
            return Err(Violation::NotOnPinnedNode { task: task.id });
        }
    }
    Ok(())
}

fn subnets_and_leases(state: &State) -> Result<(), Violation> {
    check_disjoint("subnets", state.networks.values().flat_map(|network| &network.subnets))?;
    for network in state.networks.values() {
        if network.spec.config_from.is_some() && !network.subnets.is_empty() {
            return Err(Violation::SubnetsWithConfig { network: network.spec.name.clone() });
        }

        let holds =
            |subnet: &IpSubnet, block: &IpSubnet| subnet.contains(block.network()) && subnet.prefix() <= block.prefix();
        let blocks = || network.leases.values().flatten();
        if let Some(block) = blocks().find(|block| !network.subnets.iter().any(|subnet| holds(subnet, block))) {
            return Err(Violation::LeaseOutsideNetwork { lease: *block, network: network.spec.name.clone() });
        }
        check_disjoint("leases", blocks())?;
    }
    Ok(())
}

/// Checks that no two ranges overlap. Once they are sorted by address, it is enough to compare neighbors.
fn check_disjoint<'a>(kind: &'static str, ranges: impl Iterator<Item = &'a IpSubnet>) -> Result<(), Violation> {
    let mut ranges: Vec<&IpSubnet> = ranges.collect();
    ranges.sort_unstable_by_key(|range| (range.network(), range.prefix()));
    match ranges.windows(2).find(|pair| pair[0].overlaps(pair[1])) {
        Some(pair) => Err(Violation::Overlap { kind, first: *pair[0], second: *pair[1] }),
        None => Ok(()),
    }
}

fn addresses(state: &State) -> Result<(), Violation> {
    let mut holders = BTreeMap::new();
    for service in state.services.values() {
        for vip in &service.endpoint.vips {
            if let Some((other, held)) = holders.insert(vip.address, (service.id, vip))
                && vip.conflicts_with(held)
            {
                return Err(Violation::SharedVip { first: other, second: service.id, address: vip.address });
            }
            let network = state.networks.get(&vip.network);
            if network.is_some_and(|network| network.leases.values().flatten().any(|block| block.contains(vip.address)))
            {
                return Err(Violation::LeasedVip { address: vip.address, service: service.id });
            }
        }
    }
    Ok(())
}
