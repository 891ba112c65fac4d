//! Keeps a project connected while the node lacks its overlay network, as after `swarm leave` or the restore of an
//! older backup. A local network of the same name takes its place (ADR 85).

use std::collections::BTreeMap;

use model::compose_label::PROJECT;
use model::ipam::{CreateNetwork, Families, IpamRequest};
use model::{Assignments, IpSubnet, NetworkAssignment};

use super::ContainerManager;

/// Marks a local network that is removed when the swarm has an attachable network of its name again.
const FALLBACK_LABEL: &str = "io.orca.network.fallback";

impl ContainerManager {
    /// Moves containers to the networks that the node has now. `before` are its previous assignments.
    pub(crate) async fn on_networks_changed(&self, before: &Assignments) {
        let networks = self.shared.executor.networks();
        let assigned = networks.assignments();
        let is_available = |name: &str| assigned.networks.values().any(|it| it.attachable && it.name == name);

        for view in networks.list() {
            if view.network.labels.contains_key(FALLBACK_LABEL) && is_available(&view.network.name) {
                self.delete_network(&view);
            }
        }

        let lost = before
            .networks
            .values()
            .filter(|it| it.driver == "overlay" && networks.get_by_name(&it.name, true).is_none());
        for request in Vec::from_iter(lost.filter_map(|network| self.fallback_for(network))) {
            let network = request.name.clone();
            match self.create_network(request).await {
                Ok(_) => tracing::warn!(network, "the overlay network is gone, so its projects use a local one"),
                Err(error) => tracing::error!(network, %error, "failed to replace an overlay network that is gone"),
            }
        }

        self.reattach_stranded();
    }

    /// Describes the local replacement of `overlay`, or returns `None` if no project is running on it.
    fn fallback_for(&self, overlay: &NetworkAssignment) -> Option<CreateNetwork> {
        let state = self.shared.state.lock();
        let active = state.entries.values().filter(|entry| entry.machine.is_active()).map(|entry| &entry.record);
        let users = Vec::from_iter(
            active.filter(|it| !it.is_balanced() && it.attachments.iter().any(|on| on.network == overlay.id)),
        );
        let project = users.iter().find_map(|record| record.spec.labels.get(PROJECT))?;

        // The managers may give the old subnets to another network, so only static addresses justify keeping them.
        let mut specs = users.iter().flat_map(|record| record.network.attachments());
        let is_static = specs.any(|on| on.network == overlay.name && on.ipv4_address.or(on.ipv6_address).is_some());
        let subnets = if is_static { overlay.subnets.clone() } else { Vec::new() };

        Some(CreateNetwork {
            name: overlay.name.clone(),
            labels: BTreeMap::from([(PROJECT.into(), project.clone()), (FALLBACK_LABEL.into(), "true".into())]),
            internal: overlay.internal,
            families: Families {
                ipv4: overlay.subnets.iter().any(IpSubnet::is_ipv4),
                ipv6: !overlay.subnets.iter().all(IpSubnet::is_ipv4),
            },
            ipam: IpamRequest { subnets, ..IpamRequest::default() },
            ..CreateNetwork::default()
        })
    }
}
