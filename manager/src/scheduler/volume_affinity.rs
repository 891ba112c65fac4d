//! Volume affinity: schedules a service's tasks on the nodes that hold its volumes.

use std::collections::BTreeSet;

use model::{Mount, MountSource, Node, NodeId, Service};

use crate::state::State;

/// The nodes that hold a service's volumes.
#[derive(Debug, PartialEq, Eq)]
pub struct VolumeAffinity {
    pub nodes: BTreeSet<NodeId>,
    /// The reason to report when any other node is rejected, such as `volume data is on host1`.
    pub reason: String,
}

/// Returns the nodes that a service's tasks must run on because of its volumes, or `None` if there is no restriction.
///
/// A volume does not restrict placement if it does not exist yet, or if the service has more replicas than there are
/// nodes with the volume. Each node that runs a task then gets a separate volume.
pub fn volume_affinity(state: &State, service: &Service) -> Option<VolumeAffinity> {
    let slots = service.spec.mode.slots()? as usize;
    let mut affinity: Option<VolumeAffinity> = None;
    for name in service.spec.container.mounts.iter().filter_map(local_volume_name) {
        let has_it = |node: &&Node| node.description.volumes.contains(name);
        let holders: Vec<&Node> = state.nodes.values().filter(has_it).collect();
        if holders.is_empty() || holders.len() < slots {
            continue;
        }
        let hosts: Vec<&str> = holders.iter().map(|node| node.description.hostname.as_str()).collect();
        let reason = format!("volume {name} is on {}", hosts.join(", "));
        let nodes = holders.iter().map(|node| node.id).collect();
        affinity = Some(match affinity {
            None => VolumeAffinity { nodes, reason },
            Some(before) => {
                VolumeAffinity { nodes: &before.nodes & &nodes, reason: format!("{}, {reason}", before.reason) }
            }
        });
    }
    affinity
}

/// Returns the volume name if the mount is a named volume stored locally on a node.
fn local_volume_name(mount: &Mount) -> Option<&str> {
    match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } if spec.driver_opts.is_empty() => Some(name),
        _ => None,
    }
}
