//! Explains which networks, attachments, VIPs and ports were dropped from this node's plan because of conflicts. The
//! rest of the plan is still applied. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{ContainerId, PortSpec, PublishMode, ServiceEndpoint, ServiceId};
use net::plan::{PlanItem, Rejection};

use super::inputs::{Inputs, Sandbox};
use super::plan::{conflicting_container, standalone_port_owners};

/// The containers affected by a dropped item, and the reason it was dropped.
type RejectionReport = (Vec<ContainerId>, String);

/// Describes everything dropped from the node's plan. Returns an error message for each affected container, and the
/// list of all messages.
pub fn describe_rejections(inputs: &Inputs<'_>, faults: &[Rejection]) -> (BTreeMap<ContainerId, String>, Vec<String>) {
    let all: Vec<RejectionReport> =
        faults.iter().map(|fault| describe_rejection(inputs, fault)).chain(port_conflicts(inputs)).collect();
    let each = all.iter().flat_map(|(containers, reason)| containers.iter().map(move |id| (*id, reason.clone())));
    (each.collect(), all.iter().map(|(_, reason)| reason.clone()).collect())
}

fn containers_matching(inputs: &Inputs<'_>, is_affected: impl Fn(&Sandbox) -> bool) -> Vec<ContainerId> {
    inputs.sandboxes.iter().filter(|(_, active)| is_affected(active)).map(|(id, _)| *id).collect()
}

fn describe_rejection(inputs: &Inputs<'_>, Rejection { item, error }: &Rejection) -> RejectionReport {
    let services = || inputs.assigned.endpoints.values();
    match *item {
        PlanItem::Network(id) => {
            let is_on = |active: &Sandbox| active.attachments.iter().any(|on| on.network == id);
            (containers_matching(inputs, is_on), format!("cannot create a network on this node: {error}"))
        }
        PlanItem::Attachment(id, _) => {
            let name = inputs.sandboxes.get(&id).map(|active| active.name.as_str()).unwrap_or_default();
            (
                vec![id],
                format!("container {name} is not connected to one of its networks: {error}; recreate the container"),
            )
        }
        PlanItem::Vip(address) => {
            let has =
                |service: &&ServiceEndpoint| service.networks.iter().any(|on| on.all_vips().any(|vip| vip == address));
            let name = services().find(has).map(|service| service.name.as_str()).unwrap_or_default();
            let reason =
                format!("on this node, service {name} resolves to its task addresses instead of its VIP: {error}");
            (Vec::new(), reason)
        }
        PlanItem::Port(protocol, published, host_ip) => {
            let is_same_port =
                |port: &PortSpec| (port.protocol, port.published, port.host_ip) == (protocol, Some(published), host_ip);
            let of_services = services().filter(|service| service.ports.iter().any(is_same_port));
            let publish: BTreeSet<ServiceId> = of_services.map(|service| service.service).collect();
            let is_affected = |active: &Sandbox| {
                active.ports.iter().any(is_same_port)
                    || active.service.is_some_and(|service| publish.contains(&service))
            };
            (containers_matching(inputs, is_affected), format!("cannot publish a port on this node: {error}"))
        }
    }
}

/// Reports services that cannot publish a port on this node because a standalone container uses it.
fn port_conflicts(inputs: &Inputs<'_>) -> Vec<RejectionReport> {
    let own = standalone_port_owners(inputs);
    let rejection = |service: &ServiceEndpoint| {
        let tasks = containers_matching(inputs, |active| active.service == Some(service.service));
        let is_here = |port: &&PortSpec| port.mode == PublishMode::Ingress || !tasks.is_empty();
        let taken = |port: &PortSpec| Some((port.published?, port.protocol, conflicting_container(&own, port)?));
        let (port, protocol, name) = service.ports.iter().filter(is_here).find_map(taken)?;
        let reason = format!(
            "service {} cannot publish port {port}/{protocol} on this node: container {name} is using it; remove that container, or publish a different port",
            service.name
        );
        Some((tasks, reason))
    };
    inputs.assigned.endpoints.values().filter(|_| !own.is_empty()).filter_map(rejection).collect()
}
