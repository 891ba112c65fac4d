//! Explains which networks, attachments, VIPs and ports were dropped from this node's plan because of conflicts. The
//! rest of the plan is still applied. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{ContainerId, PortSpec, PublishMode, ServiceEndpoint, ServiceId};
use net::plan::{Fault, Item};

use super::plan::{Active, Inputs, holder, own_ports};

/// The containers affected by a dropped item, and the reason it was dropped.
type Denial = (Vec<ContainerId>, String);

/// Describes everything dropped from the node's plan. Returns an error message for each affected container, and the
/// list of all messages.
pub fn denied(inputs: &Inputs<'_>, faults: &[Fault]) -> (BTreeMap<ContainerId, String>, Vec<String>) {
    let all: Vec<Denial> = faults.iter().map(|fault| of_fault(inputs, fault)).chain(unpublished(inputs)).collect();
    let each = all.iter().flat_map(|(containers, reason)| containers.iter().map(move |id| (*id, reason.clone())));
    (each.collect(), all.iter().map(|(_, reason)| reason.clone()).collect())
}

fn containers(inputs: &Inputs<'_>, is_meant: impl Fn(&Active) -> bool) -> Vec<ContainerId> {
    inputs.active.iter().filter(|(_, active)| is_meant(active)).map(|(id, _)| *id).collect()
}

fn of_fault(inputs: &Inputs<'_>, Fault { item, error }: &Fault) -> Denial {
    let services = || inputs.assigned.endpoints.values();
    match *item {
        Item::Network(id) => {
            let is_on = |active: &Active| active.attachments.iter().any(|on| on.network == id);
            (containers(inputs, is_on), format!("cannot create a network on this node: {error}"))
        }
        Item::Attachment(id, _) => {
            let name = inputs.active.get(&id).map(|active| active.name.as_str()).unwrap_or_default();
            (
                vec![id],
                format!("container {name} is not connected to one of its networks: {error}; recreate the container"),
            )
        }
        Item::Vip(address) => {
            let has = |service: &&ServiceEndpoint| service.networks.iter().any(|on| on.vips.contains(&address));
            let name = services().find(has).map(|service| service.name.as_str()).unwrap_or_default();
            let reason =
                format!("on this node, service {name} resolves to its task addresses instead of its VIP: {error}");
            (Vec::new(), reason)
        }
        Item::Port(protocol, published, host_ip) => {
            let is_it =
                |port: &PortSpec| (port.protocol, port.published, port.host_ip) == (protocol, Some(published), host_ip);
            let of_services = services().filter(|service| service.ports.iter().any(is_it));
            let publish: BTreeSet<ServiceId> = of_services.map(|service| service.service).collect();
            let is_meant = |active: &Active| {
                active.ports.iter().any(is_it) || active.service.is_some_and(|service| publish.contains(&service))
            };
            (containers(inputs, is_meant), format!("cannot publish a port on this node: {error}"))
        }
    }
}

/// Reports services that cannot publish a port on this node because a standalone container uses it.
fn unpublished(inputs: &Inputs<'_>) -> Vec<Denial> {
    let own = own_ports(inputs);
    let denial = |service: &ServiceEndpoint| {
        let tasks = containers(inputs, |active| active.service == Some(service.service));
        let is_here = |port: &&PortSpec| port.mode == PublishMode::Ingress || !tasks.is_empty();
        let taken = |port: &PortSpec| Some((port.published?, port.protocol, holder(&own, port)?));
        let (port, protocol, name) = service.ports.iter().filter(is_here).find_map(taken)?;
        let reason = format!(
            "service {} cannot publish port {port}/{protocol} on this node: container {name} is using it; remove that container, or publish a different port",
            service.name
        );
        Some((tasks, reason))
    };
    inputs.assigned.endpoints.values().filter(|_| !own.is_empty()).filter_map(denial).collect()
}
