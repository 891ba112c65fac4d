//! Incremental plan updates: computes what new containers add to the plan and the DNS tables when nothing else changes.
//! Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::PortSpec;
use net::plan::{NetworkPlan, NodePlan};
use net::resolve::Tables;

use super::inputs::{Inputs, Sandbox, Sandboxes};
use super::names::{add_containers, empty_zones};
use super::plan::{attach, hidden_addresses, route_targets, standalone_ports};

/// Returns the attachments, ports and DNS records of the containers added between `before` and `now`. `networks` are
/// the networks of the previous plan. Returns `None` if anything else has changed.
pub fn incremental_plan(before: &Inputs<'_>, networks: &[NetworkPlan], now: &Inputs<'_>) -> Option<(NodePlan, Tables)> {
    let Inputs { node: _, key: _, bridge: _, local, assigned, excluded, sandboxes, mtu } = *before;
    // These two inputs are large and are replaced on every change, so compare them by address.
    let is_same = std::ptr::eq(local, now.local) && std::ptr::eq(assigned, now.assigned);
    if !is_same || (excluded, mtu) != (now.excluded, now.mtu) {
        return None;
    }

    // If nothing has changed, the caller requested this pass to have the full plan checked.
    let added = added_sandboxes(sandboxes, now.sandboxes).filter(|added| !added.is_empty())?;
    if shares_a_port(now, &added) {
        return None;
    }

    let mut part = NodePlan::empty(now.key.clone());
    for (id, sandboxes) in &added {
        // A change to a service's load balancer or endpoints needs a full pass.
        let service = sandboxes.service.and_then(|service| now.assigned.endpoints.get(&service));
        let has_endpoints = service.is_some_and(|service| !service.named.is_empty());
        if sandboxes.is_balanced || has_endpoints || !route_targets(sandboxes, now).is_empty() {
            return None;
        }

        for on in &sandboxes.attachments {
            if !on.addresses.iter().all(|address| has_one_owner(now, address)) {
                return None;
            }
            if part.network(on.network).is_none() {
                part.networks.push(networks.iter().find(|network| network.id == on.network)?.clone());
            }
        }

        if sandboxes.ready {
            attach(&mut part, now, *id, sandboxes);
        }
    }

    let added_only = Inputs { sandboxes: &added, ..*now };
    if !hidden_addresses(&added_only).is_empty() {
        return None;
    }

    part.ports = standalone_ports(&part, &added_only).into_values().collect();
    let mut names = empty_zones(now, &part.networks);
    add_containers(&mut names, &added_only);
    Some((part, names))
}

/// Returns the containers that are new or have become ready. Returns `None` if any container was removed or changed in
/// another way.
fn added_sandboxes(before: &Sandboxes, now: &Sandboxes) -> Option<Sandboxes> {
    let mut known = before.iter().peekable();
    let mut added = Sandboxes::new();
    for (id, active) in now {
        match known.next_if(|(other, _)| *other == id) {
            Some((_, was)) if was == active => {}
            Some((_, was)) if **active != (Sandbox { ready: true, ..Sandbox::clone(was) }) => return None,
            _ => drop(added.insert(*id, active.clone())),
        }
    }
    known.next().is_none().then_some(added)
}

/// Returns whether another container or a service publishes the same protocol and port number as an added container, on
/// any address.
fn shares_a_port(inputs: &Inputs<'_>, added: &Sandboxes) -> bool {
    let number = |port: &PortSpec| (port.protocol, port.published);
    let wanted: BTreeSet<_> = added.values().flat_map(|active| &active.ports).map(number).collect();
    let has_one = |ports: &[PortSpec]| ports.iter().any(|port| wanted.contains(&number(port)));
    inputs.sandboxes.iter().any(|(id, active)| has_one(&active.ports) && !added.contains_key(id))
        || inputs.assigned.endpoints.values().any(|service| has_one(&service.ports))
}

/// Returns whether `address` belongs to exactly one container and to no service.
fn has_one_owner(inputs: &Inputs<'_>, address: &IpAddr) -> bool {
    let attachments = inputs.sandboxes.values().flat_map(|active| &active.attachments);
    let mut services = inputs.assigned.endpoints.values();
    attachments.filter(|on| on.addresses.contains(address)).count() == 1
        && !services.any(|of| {
            of.orphaned_addresses.contains(address)
                || of.networks.iter().any(|on| on.all_vips().any(|vip| vip == *address))
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{ContainerId, EndpointMode, Protocol, PublishMode};
    use proptest::prelude::*;

    use super::super::names::dns_tables;
    use super::super::plan::plan;
    use super::super::tests::{endpoint, port, sandbox, with_inputs};
    use super::*;

    /// Returns whether the change can be applied incrementally. If it can, asserts that the result equals the full
    /// plan.
    fn is_incremental(before: &Inputs<'_>, now: &Inputs<'_>) -> bool {
        let mut sum = plan(before);
        let mut all_names = dns_tables(before);
        let Some((part, more)) = incremental_plan(before, &sum.networks, now) else { return false };
        sum.attachments.extend(part.attachments);
        sum.attachments.sort_by_key(|on| on.container);
        sum.ports.extend(part.ports);
        sum.ports.sort_by_key(|port| (port.protocol, port.published, port.host_ip));
        all_names.extend(more.with_addresses_from(&all_names));
        assert_eq!((sum, all_names), (plan(now), dns_tables(now)));
        true
    }

    #[test]
    fn adding_container_is_incremental_unless_other_inputs_changed() {
        with_inputs(endpoint(EndpointMode::Vip, vec![]), sandbox("tool", &[(1, 70)]), |before| {
            let [coming, ready] = [false, true].map(|ready| {
                let mut all = before.sandboxes.clone();
                all.insert(ContainerId::from_random([1; 32]), Sandbox { ready, ..sandbox("new", &[(1, 71)]) }.into());
                all
            });

            let [coming, now] = [&coming, &ready].map(|sandboxes| Inputs { sandboxes, ..*before });
            assert!(is_incremental(before, &now));
            assert!(is_incremental(before, &coming));
            assert!(is_incremental(&coming, &now));
            assert!(!is_incremental(&now, before));
            assert!(!is_incremental(&now, &coming));
            assert!(!is_incremental(before, &Inputs { mtu: 1300, ..now }));
            assert!(!is_incremental(before, &Inputs { assigned: &model::Assignments::default(), ..now }));
        });
    }

    #[test]
    fn publishing_port_is_incremental_unless_port_number_is_already_published() {
        let at = |number, active| Sandbox { ports: vec![port(number, PublishMode::Host)], ..active };
        let service = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
        with_inputs(service, at(81, sandbox("tool", &[(1, 70)])), |before| {
            let joined = [80, 81, 82].map(|number| {
                let mut all = before.sandboxes.clone();
                all.insert(ContainerId::from_random([1; 32]), at(number, sandbox("new", &[(1, 71)])).into());
                is_incremental(before, &Inputs { sandboxes: &all, ..*before })
            });
            assert_eq!(joined, [false, false, true]);
        });
    }

    fn container() -> impl Strategy<Value = Sandbox> {
        use proptest::collection::vec;
        use proptest::sample::select;
        // Includes names and addresses of the service and its tasks, the default network, and a network that does not
        // exist.
        let on = (select(vec![1u8, 1, 1, 1, 2, 2, 200, 7]), prop_oneof![1 => Just(2u8), 9 => 65u8..80]);
        let at = (select(vec![Protocol::Tcp, Protocol::Udp]), 80u16..86, select(vec!["", "", "::", "127.0.0.1"]));
        let published = at.prop_map(|(protocol, number, address)| PortSpec {
            protocol,
            host_ip: address.parse().ok(),
            ..port(number, PublishMode::Host)
        });

        (select(vec!["a", "b", "web"]), vec(on, 0..3), vec(published, 0..3), 0u8..10)
            .prop_map(|(name, on, ports, kind)| Sandbox { ready: kind < 7, ports, ..sandbox(name, &on) })
    }

    proptest! {
        #[test]
        fn incremental_updates_equal_full_plan(steps in proptest::collection::vec((0u8..8, 0u8..6, container()), 1..16), batch_size in 1usize..3) {
            let mut service = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
            service.orphaned_addresses.push([10, 1, 0, 75].into());
            with_inputs(service, sandbox("tool", &[(1, 70)]), |inputs| {
                let mut now = inputs.sandboxes.clone();
                for steps in steps.chunks(batch_size) {
                    let before = now.clone();
                    for (c, kind, container) in steps {
                        let id = ContainerId::from_random([*c; 32]);
                        match (kind, now.get_mut(&id)) {
                            (0, _) => drop(now.remove(&id)),
                            (1..4, Some(known)) => Arc::make_mut(known).ready = true,
                            _ => drop(now.insert(id, container.clone().into())),
                        }
                    }
                    is_incremental(&Inputs { sandboxes: &before, ..*inputs }, &Inputs { sandboxes: &now, ..*inputs });
                }
            });
        }
    }
}
