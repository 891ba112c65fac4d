//! Delays the reuse of a backend's address by another service.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use model::{Assignments, EndpointMode, NetworkId, NodeId, ServiceId};

/// Long enough for every other node to drop the backend or to be marked down.
const REUSE_DELAY: Duration = Duration::from_secs(300);

/// The local addresses to which proxies and load balancers may still send traffic.
#[derive(Debug, Default)]
pub struct RecentBackends {
    /// When the managers withdrew each backend, or `None` while they list it.
    withdrawn_at: BTreeMap<(NetworkId, IpAddr, ServiceId), Option<Instant>>,
}

impl RecentBackends {
    /// Records the backends on `node` in its new assignments.
    pub fn update(&mut self, assigned: &Assignments, node: NodeId, now: Instant) {
        self.withdrawn_at.retain(|_, at| now < *at.get_or_insert(now) + REUSE_DELAY && !assigned.peers.is_empty());

        let endpoints = assigned.endpoints.values();
        for endpoint in endpoints.filter(|it| it.mode != EndpointMode::Container || !it.routes.is_empty()) {
            let local = endpoint.backends.iter().chain(&endpoint.starting).filter(|backend| backend.node == node);
            for on in local.flat_map(|backend| &backend.attachments) {
                self.withdrawn_at.extend(on.addresses.iter().map(|at| ((on.network, *at, endpoint.service), None)));
            }
        }
    }

    /// Returns the addresses on `network` that a container of `service` should get only if no other is free.
    pub fn of_other_services(&self, network: NetworkId, service: Option<ServiceId>, now: Instant) -> Vec<IpAddr> {
        let recent = self.withdrawn_at.iter().filter(|(_, at)| at.is_none_or(|at| now < at + REUSE_DELAY));
        let others = recent.filter(|((on, _, owner), _)| *on == network && Some(*owner) != service);
        others.map(|((_, address, _), _)| *address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{endpoint, peer};
    use super::*;

    #[test]
    fn address_is_kept_from_other_services_while_listed_and_for_a_delay() {
        let web = endpoint(EndpointMode::Vip, Vec::new());
        let service = web.service;
        let network = web.networks[0].network;
        let node = NodeId::from_random(1);
        let mut assigned =
            Assignments { endpoints: [(service, web)].into(), peers: [peer(2, None)].into(), ..Default::default() };
        let mut recent = RecentBackends::default();
        let later = Instant::now() + 2 * REUSE_DELAY;

        recent.update(&assigned, node, Instant::now());
        assert_eq!(recent.of_other_services(network, None, later).len(), 2);
        assert_eq!(recent.of_other_services(network, Some(service), later).len(), 0);

        assigned.endpoints.clear();
        recent.update(&assigned, node, later);
        assert_eq!(recent.of_other_services(network, None, later).len(), 2);
        assert_eq!(recent.of_other_services(network, None, later + REUSE_DELAY).len(), 0);
    }
}
