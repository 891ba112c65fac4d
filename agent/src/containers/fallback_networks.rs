//! Keeps a project connected while the node lacks its overlay network, as after `swarm leave` or the restore of an
//! older backup. A local network of the same name takes its place (ADR 85).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use model::compose_label::PROJECT;
use model::ipam::{CreateNetwork, Families, IpamRequest};
use model::{Assignments, IpSubnet, LocalNetwork, NetworkAssignment, NetworkId};

use super::ContainerManager;
use crate::network::used_by;

/// What the active containers on a network need from it. Swarm tasks do not count, because the managers replace them.
struct NetworkUse {
    /// One of their Compose projects.
    project: Option<String>,
    static_addresses: Vec<IpAddr>,
}

impl NetworkUse {
    /// Returns whether the containers can join the swarm's network `name`.
    fn fits(&self, assigned: &Assignments, name: &str) -> bool {
        assigned.networks.values().filter(|it| it.attachable && it.name == name).any(|network| {
            self.static_addresses.iter().all(|&address| network.subnets.iter().any(|subnet| subnet.contains(address)))
        })
    }
}

impl ContainerManager {
    /// Replaces the overlay networks that projects lose with the `next` assignments. This comes before those are
    /// saved, because a restarted daemon would not know what was lost.
    pub(crate) async fn replace_lost_networks(&self, next: &Assignments) {
        let networks = self.shared.executor.networks();
        let before = networks.assignments();
        let is_lost = |old: &&NetworkAssignment| {
            old.driver == "overlay"
                && next
                    .networks
                    .get(&old.id)
                    .is_none_or(|new| new.subnets != old.subnets || new.attachable != old.attachable)
        };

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
            let LocalNetwork { id, name, .. } = &view.network;
            if self.use_of(*id, name).fits(&assigned, name) {
                self.delete_network(&view);
            }
        }

        self.reattach_stranded();
    }

    fn use_of(&self, id: NetworkId, name: &str) -> NetworkUse {
        let state = self.shared.state.lock();
        let active = state.entries.values().filter(|entry| entry.machine.is_active()).map(|entry| &entry.record);
        let users = active.filter(|it| !it.is_balanced() && it.attachments.iter().any(|on| on.network == id));
        let specs = users.clone().flat_map(|record| record.network.attachments()).filter(|on| on.network == name);

        NetworkUse {
            project: users.clone().find_map(|record| record.spec.labels.get(PROJECT)).cloned(),
            static_addresses: specs.flat_map(|on| [on.ipv4_address, on.ipv6_address]).flatten().collect(),
        }
    }

    /// Describes the local replacement of `overlay`, or returns `None` if no project needs one.
    fn fallback_for(&self, overlay: &NetworkAssignment, next: &Assignments) -> Option<CreateNetwork> {
        let used = self.use_of(overlay.id, &overlay.name);
        let project = used.project.clone().filter(|_| !used.fits(next, &overlay.name))?;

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
        if used.static_addresses.is_empty() {
            let taken = next.networks.values().flat_map(|it| used_by(&it.name, it.subnets.iter().copied()));
            request.cluster_subnets = taken.collect();
        } else {
            request.ipam = IpamRequest { subnets: overlay.subnets.clone(), ..IpamRequest::default() };
        }
        Some(request)
    }
}
