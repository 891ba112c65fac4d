//! Invariants that every state must satisfy, for property tests and the simulator.

use std::collections::BTreeMap;

use model::{IpSubnet, ServiceId, SlotKey};

use super::State;
use super::index::{self, Index};

/// Checks all invariants of a state.
///
/// # Errors
/// Returns a description of the first violation.
pub fn check(state: &State) -> Result<(), String> {
    indexes(state)?;
    live_tasks_per_slot(state)?;
    subnets_and_leases(state)?;
    addresses(state)
}

fn indexes(state: &State) -> Result<(), String> {
    let mut rebuilt = Index::default();
    for task in state.tasks.values() {
        rebuilt.add_task(task.id, &index::TaskKeys::from_task(task));
        if !state.services.contains_key(&task.service) {
            return Err(format!("task {} belongs to a service that does not exist", task.id));
        }
    }
    for service in state.services.values() {
        rebuilt.add_service(service);
    }
    let Index { networks_by_name, secrets_by_name, configs_by_name, .. } = state.index.clone();
    if state.index != (Index { networks_by_name, secrets_by_name, configs_by_name, ..rebuilt }) {
        return Err("the task and service indexes do not match the objects".into());
    }
    let names = |name: &String, found: bool| {
        if found { Ok(()) } else { Err(format!("the name index has no matching entry for {name}")) }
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
        return Err("a name index has a different length than its object map".into());
    }
    Ok(())
}

/// Checks that each slot has at most one live task, or two if the service uses rolling updates.
fn live_tasks_per_slot(state: &State) -> Result<(), String> {
    let mut slots: BTreeMap<(ServiceId, SlotKey), usize> = BTreeMap::new();
    for task in state.tasks.values().filter(|task| task.is_live()) {
        let service = state.services.get(&task.service);
        let rolls = service.is_some_and(|service| service.spec.uses_rolling_updates());
        let count = slots.entry((task.service, task.slot_key())).or_default();
        *count += 1;
        if *count > 1 + usize::from(rolls) {
            return Err(format!("{:?} of service {} has {count} tasks", task.slot_key(), task.service));
        }
        if task.pinned_node.is_some() && task.node.is_some_and(|node| task.pinned_node != Some(node)) {
            return Err(format!("task {} runs on a different node than it is pinned to", task.id));
        }
    }
    Ok(())
}

fn subnets_and_leases(state: &State) -> Result<(), String> {
    check_disjoint("subnets", state.networks.values().flat_map(|network| &network.subnets))?;
    for network in state.networks.values() {
        let holds =
            |subnet: &IpSubnet, block: &IpSubnet| subnet.contains(block.network()) && subnet.prefix() <= block.prefix();
        let blocks = || network.leases.values().flatten();
        if let Some(block) = blocks().find(|block| !network.subnets.iter().any(|subnet| holds(subnet, block))) {
            return Err(format!("lease {block} is outside of network {}", network.spec.name));
        }
        check_disjoint("leases", blocks())?;
    }
    Ok(())
}

/// Checks that no two ranges overlap. Once they are sorted by address, it is enough to compare neighbors.
fn check_disjoint<'a>(kind: &str, ranges: impl Iterator<Item = &'a IpSubnet>) -> Result<(), String> {
    let mut ranges: Vec<&IpSubnet> = ranges.collect();
    ranges.sort_unstable_by_key(|range| (range.network(), range.prefix()));
    match ranges.windows(2).find(|pair| pair[0].overlaps(pair[1])) {
        Some(pair) => Err(format!("{kind} {} and {} overlap", pair[0], pair[1])),
        None => Ok(()),
    }
}

fn addresses(state: &State) -> Result<(), String> {
    let mut holders = BTreeMap::new();
    for service in state.services.values() {
        for vip in &service.endpoint.vips {
            if let Some(other) = holders.insert(vip.address, service.id) {
                return Err(format!("services {other} and {} share {}", service.id, vip.address));
            }
            let network = state.networks.get(&vip.network);
            if network.is_some_and(|network| network.leases.values().flatten().any(|block| block.contains(vip.address)))
            {
                return Err(format!("the address {} of service {} is leased to a node", vip.address, service.id));
            }
        }
    }
    Ok(())
}
