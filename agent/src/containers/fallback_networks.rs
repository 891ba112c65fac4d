//! Keeps a project connected while the node lacks its overlay network, as after `swarm leave` or the restore of an
//! older backup. A local network of the same name takes its place.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::compose_label::PROJECT;
use model::ipam::{CreateNetwork, Families, IpamRequest};
use model::{Assignments, IpSubnet, LocalNetwork, NetworkAssignment};

use super::ContainerManager;
use crate::network::used_by;

fn is_attachable(assigned: &Assignments, name: &str) -> bool {
    assigned.networks.values().any(|network| network.attachable && network.name == name)
}

impl ContainerManager {
    /// Replaces the overlay networks that projects lose with the `next` assignments. This comes before those are
    /// saved, because a restarted daemon would not know what was lost.
    pub(crate) async fn replace_lost_networks(&self, next: &Assignments) {
        let networks = self.shared.executor.networks();
        let before = networks.assignments();
        let is_lost =
            |old: &&NetworkAssignment| old.driver == "overlay" && old.attachable && !is_attachable(next, &old.name);

        for overlay in before.networks.values().filter(is_lost) {
            let Some(request) = self.fallback_for(overlay, next) else { continue };

            let mut remaining = networks.assignments();
            Arc::make_mut(&mut remaining).networks.remove(&overlay.id);
            networks.set_assignments(networks.node(), remaining);

            let network = &overlay.name;
            match self.create_network(request).await {
                Ok(_) => tracing::warn!(network, "the overlay network is gone, so its projects use a local one"),
                Err(error) => tracing::error!(network, %error, "failed to replace an overlay network that is gone"),
            }
        }
    }

    /// Moves containers to the swarm's networks that the node has now.
    pub(crate) fn on_networks_changed(&self) {
        let networks = self.shared.executor.networks();
        let assigned = networks.assignments();

        for view in networks.list().into_iter().filter(|view| view.network.is_fallback()) {
            if is_attachable(&assigned, &view.network.name) {
                self.delete_network(&view);
            }
        }

        self.shared.notify_addresses_changed();
        self.reattach_stranded();
    }

    /// Describes the local replacement of `overlay`, or returns `None` if no project needs one.
    fn fallback_for(&self, overlay: &NetworkAssignment, next: &Assignments) -> Option<CreateNetwork> {
        let state = self.shared.state.lock();
        let active = state.entries.values().filter(|entry| entry.machine.is_active()).map(|entry| &entry.record);
        let users = active.filter(|it| !it.is_balanced() && it.attachments.iter().any(|on| on.network == overlay.id));
        let project = users.clone().find_map(|record| record.spec.labels.get(PROJECT))?.clone();

        let specs = users.flat_map(|record| record.network.attachments()).filter(|on| on.network == overlay.name);
        let mut static_addresses = specs.filter_map(|on| on.ipv4_address.or(on.ipv6_address));

        let mut request = CreateNetwork {
            name: overlay.name.clone(),
            labels: BTreeMap::from([(PROJECT.into(), project), (LocalNetwork::FALLBACK_LABEL.into(), "true".into())]),
            internal: overlay.internal,
            families: Families {
                ipv4: overlay.subnets.iter().any(IpSubnet::is_ipv4),
                ipv6: !overlay.subnets.iter().all(IpSubnet::is_ipv4),
            },
            ..CreateNetwork::default()
        };

        // The managers may give the old subnets to another network, so only static addresses justify keeping them.
        if static_addresses.next().is_none() {
            let taken = next.networks.values().flat_map(|it| used_by(&it.name, it.subnets.iter().copied()));
            request.cluster_subnets = taken.collect();
        } else {
            request.ipam = IpamRequest { subnets: overlay.subnets.clone(), ..IpamRequest::default() };
        }
        Some(request)
    }
}
