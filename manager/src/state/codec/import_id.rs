//! The digest that binds a manager's approval to the content of an import.

use model::{FirewallMatch, FirewallRule, LocalState, Meta, NodeId};
use prost::Message;

/// Number of SHA-256 bytes in an import ID. The ID must be collision-resistant, because the joining node controls the
/// hashed content.
const ID_BYTES: usize = 20;

/// Computes the ID of an import from the joining node's address and everything that the node declares.
///
/// The ID excludes values that change between two join attempts: node IDs, timestamps, tasks, runs, address blocks and
/// update progress. `apply` recomputes or validates those values instead.
pub fn import_id(address: &str, projects: &LocalState) -> String {
    let mut declared = LocalState { tasks: Vec::new(), ..projects.clone() };
    let LocalState { networks, secrets, configs, services, tasks: _, firewall, releases } = &mut declared;
    for network in networks {
        network.meta = Meta::default();
        network.leases.clear();
        network.claims.clear();
    }
    secrets.iter_mut().for_each(|secret| secret.meta = Meta::default());
    configs.iter_mut().for_each(|config| config.meta = Meta::default());
    for service in services {
        service.runs = Default::default();
        (service.meta, service.update, service.spec.placement.node) = (Meta::default(), None, None);
        service.revised_at = model::Timestamp::default();
        service.previous.iter_mut().for_each(|previous| previous.spec.placement.node = None);
    }
    releases.iter_mut().flat_map(|release| &mut release.services).for_each(|spec| spec.placement.node = None);
    let anonymous = |rule: &FirewallRule| {
        let node = rule.clients.node.map(|_| NodeId::from_random(0));
        FirewallRule { clients: FirewallMatch { node, ..rule.clients }, ..*rule }
    };
    *firewall = firewall.rules().iter().map(anonymous).collect();
    // Reuse this message as the hash input: it has fields for the address and the projects, and protobuf delimits them
    // unambiguously.
    let encoded = api::log::ImportProjects { node: address.to_owned(), projects: Some(declared.into()) };
    super::digest_of(&encoded.encode_to_vec())[..ID_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}
