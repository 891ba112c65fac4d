//! The IP addresses of stub tasks. Managers validate them and send them to other nodes, so they must be plausible.

use std::collections::BTreeSet;
use std::net::IpAddr;

use agent::network::ip_allocator::allocate;
use model::{Assignments, Attachment, AttachmentSpec, IpSubnet, NetworkId, Task};

/// Allocates one address on each of the task's cluster networks, or on the default bridge if it has none. Returns
/// `None` until the managers have leased enough addresses to the node.
pub fn attach(task: &Task, assigned: &Assignments, used: &BTreeSet<IpAddr>) -> Option<Vec<Attachment>> {
    let is_cluster_network = |spec: &&AttachmentSpec| !spec.local && spec.network != "bridge";
    let mut attachments = Vec::new();
    for spec in task.spec.network.attachments().iter().filter(is_cluster_network) {
        let network = assigned.networks.values().find(|network| network.name == spec.network)?;
        let address = allocate(&network.subnets, &network.blocks, used, spec.ipv4_address).ok()?;
        attachments.push(Attachment { network: network.id, addresses: vec![address] });
    }

    if attachments.is_empty() {
        let bridge = [IpSubnet::new(IpAddr::from([172, 17, 0, 0]), 16)?];
        let address = allocate(&bridge, &bridge, used, None).ok()?;
        attachments.push(Attachment { network: NetworkId::from_random(task.node?.bits()), addresses: vec![address] });
    }
    Some(attachments)
}
