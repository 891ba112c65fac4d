//! Incremental plan updates: computes what new containers add to the plan and the DNS tables when nothing else changes.
//! Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::PortSpec;
use net::plan::{NetworkPlan, NodePlan};
use net::resolve::Tables;

use super::plan::{Active, Actives, Inputs, add_containers, attach, nameless, standalone_ports};

/// Returns the attachments, ports and DNS records of the containers added between `before` and `now`. `networks` are
/// the networks of the previous plan. Returns `None` if anything else has changed.
pub fn joining(before: &Inputs<'_>, networks: &[NetworkPlan], now: &Inputs<'_>) -> Option<(NodePlan, Tables)> {
    let Inputs { node: _, key: _, bridge: _, own, assigned, left_out, active, mtu } = *before;
    // These two inputs are large and are replaced on every change, so compare them by address.
    let is_same = std::ptr::eq(own, now.own) && std::ptr::eq(assigned, now.assigned);
    if !is_same || (left_out, mtu) != (now.left_out, now.mtu) {
        return None;
    }
    // If nothing has changed, the caller requested this pass to have the full plan checked.
    let come = come(active, now.active).filter(|come| !come.is_empty())?;
    if shares_a_port(now, &come) {
        return None;
    }
    let mut part = NodePlan::empty(now.key.clone());
    for (id, active) in &come {
        // A task also changes its service's load balancer, which needs a full pass.
        if active.service.is_some() {
            return None;
        }
        for on in &active.attachments {
            if !on.addresses.iter().all(|address| has_one_owner(now, address)) {
                return None;
            }
            if part.network(on.network).is_none() {
                part.networks.push(networks.iter().find(|network| network.id == on.network)?.clone());
            }
        }
        if active.ready {
            attach(&mut part, now, *id, active);
        }
    }
    let alone = Inputs { active: &come, ..*now };
    part.ports = standalone_ports(&part, &alone).into_values().collect();
    let mut names = nameless(&part.networks);
    add_containers(&mut names, &alone);
    Some((part, names))
}

/// Returns the containers that are new or have become ready. Returns `None` if any container was removed or changed in
/// another way.
fn come(before: &Actives, now: &Actives) -> Option<Actives> {
    let (mut known, mut come) = (before.iter().peekable(), Actives::new());
    for (id, active) in now {
        match known.next_if(|(other, _)| *other == id) {
            Some((_, was)) if was == active => {}
            Some((_, was)) if **active != (Active { ready: true, ..Active::clone(was) }) => return None,
            _ => drop(come.insert(*id, active.clone())),
        }
    }
    known.next().is_none().then_some(come)
}

/// Returns whether another container or a service publishes the same protocol and port number as an added container, on
/// any address.
fn shares_a_port(inputs: &Inputs<'_>, come: &Actives) -> bool {
    let number = |port: &PortSpec| (port.protocol, port.published);
    let wanted: BTreeSet<_> = come.values().flat_map(|active| &active.ports).map(number).collect();
    let has_one = |ports: &[PortSpec]| ports.iter().any(|port| wanted.contains(&number(port)));
    inputs.active.iter().any(|(id, active)| has_one(&active.ports) && !come.contains_key(id))
        || inputs.assigned.endpoints.values().any(|service| has_one(&service.ports))
}

/// Returns whether `address` belongs to exactly one container and to no service.
fn has_one_owner(inputs: &Inputs<'_>, address: &IpAddr) -> bool {
    let attachments = inputs.active.values().flat_map(|active| &active.attachments);
    let mut services = inputs.assigned.endpoints.values();
    attachments.filter(|on| on.addresses.contains(address)).count() == 1
        && !services.any(|of| of.lost.contains(address) || of.networks.iter().any(|on| on.vips.contains(address)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{ContainerId, EndpointMode, Protocol, PublishMode};
    use proptest::prelude::*;

    use super::super::plan::{names, plan};
    use super::super::tests::{active, endpoint, port, with};
    use super::*;

    /// Returns whether the change can be applied incrementally. If it can, asserts that the result equals the full
    /// plan.
    fn joins(before: &Inputs<'_>, now: &Inputs<'_>) -> bool {
        let (mut sum, mut all_names) = (plan(before), names(before));
        let Some((part, more)) = joining(before, &sum.networks, now) else { return false };
        sum.attachments.extend(part.attachments);
        sum.attachments.sort_by_key(|on| on.container);
        sum.ports.extend(part.ports);
        sum.ports.sort_by_key(|port| (port.protocol, port.published, port.host_ip));
        all_names.extend(more.beside(&all_names));
        assert_eq!((sum, all_names), (plan(now), names(now)));
        true
    }

    #[test]
    fn a_container_joins_unless_more_has_changed() {
        with(endpoint(EndpointMode::Vip, vec![]), active("tool", &[(1, 70)]), |before| {
            let [coming, ready] = [false, true].map(|ready| {
                let mut all = before.active.clone();
                all.insert(ContainerId::from_random([1; 32]), Active { ready, ..active("new", &[(1, 71)]) }.into());
                all
            });
            let [coming, now] = [&coming, &ready].map(|active| Inputs { active, ..*before });
            assert!(joins(before, &now) && joins(before, &coming) && joins(&coming, &now));
            assert!(!joins(&now, before) && !joins(&now, &coming));
            assert!(!joins(before, &Inputs { mtu: 1300, ..now }));
            assert!(!joins(before, &Inputs { assigned: &model::Assignments::default(), ..now }));
        });
    }

    #[test]
    fn a_port_joins_unless_another_has_its_number() {
        let at = |number, active| Active { ports: vec![port(number, PublishMode::Host)], ..active };
        let service = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
        with(service, at(81, active("tool", &[(1, 70)])), |before| {
            let joined = [80, 81, 82].map(|number| {
                let mut all = before.active.clone();
                all.insert(ContainerId::from_random([1; 32]), at(number, active("new", &[(1, 71)])).into());
                joins(before, &Inputs { active: &all, ..*before })
            });
            assert_eq!(joined, [false, false, true]);
        });
    }

    fn container() -> impl Strategy<Value = Active> {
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
            .prop_map(|(name, on, ports, kind)| Active { ready: kind < 7, ports, ..active(name, &on) })
    }

    proptest! {
        #[test]
        fn who_joins_adds_up_to_the_whole(steps in proptest::collection::vec((0u8..8, 0u8..6, container()), 1..16), at_once in 1usize..3) {
            let mut service = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
            service.lost.push([10, 1, 0, 75].into());
            with(service, active("tool", &[(1, 70)]), |inputs| {
                let mut now = inputs.active.clone();
                for steps in steps.chunks(at_once) {
                    let before = now.clone();
                    for (c, kind, container) in steps {
                        let id = ContainerId::from_random([*c; 32]);
                        match (kind, now.get_mut(&id)) {
                            (0, _) => drop(now.remove(&id)),
                            (1..4, Some(known)) => Arc::make_mut(known).ready = true,
                            _ => drop(now.insert(id, container.clone().into())),
                        }
                    }
                    joins(&Inputs { active: &before, ..*inputs }, &Inputs { active: &now, ..*inputs });
                }
            });
        }
    }
}
