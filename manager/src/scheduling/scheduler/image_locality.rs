//! Image locality: infers from task and node reports which nodes have an image.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, ServiceId, Task, TaskState};

use crate::state::State;

/// Maximum number of nodes to prefer because they have an image. If more nodes have the image, a copy is always nearby,
/// so no node is preferred.
const MAX_PREFERRED_NODES: usize = 64;

/// For each image, the services that use it and the nodes that have it. The nodes are computed on first use.
#[derive(Debug)]
pub struct ImageLocality<'a>(BTreeMap<&'a str, (Vec<ServiceId>, Option<BTreeSet<NodeId>>)>);

impl<'a> ImageLocality<'a> {
    /// Indexes all services by image.
    pub fn new(state: &'a State) -> Self {
        let mut images: BTreeMap<&str, (Vec<ServiceId>, _)> = BTreeMap::new();
        for service in state.services.values() {
            images.entry(&service.spec.container.image).or_default().0.push(service.id);
        }
        Self(images)
    }

    /// Returns the nodes that have `image`: nodes that recently reported it, and nodes where a task with this image has
    /// progressed past pulling it. Returns an empty set if all nodes, or more than `MAX_PREFERRED_NODES`, have the
    /// image. The result is cached, because many services may share an image.
    pub fn nodes_with_image(&mut self, state: &State, image: &str) -> BTreeSet<NodeId> {
        let Some((services, holders)) = self.0.get_mut(image) else { return BTreeSet::new() };
        holders.get_or_insert_with(|| find_nodes(state, image, services)).clone()
    }
}

fn find_nodes(state: &State, image: &str, services: &[ServiceId]) -> BTreeSet<NodeId> {
    use TaskState::{Complete, Failed, Ready, Running, Shutdown, Starting};
    let has = |task: &&Task| {
        task.spec.container.image == image
            && matches!(task.status.state, Ready | Starting | Running | Complete | Shutdown | Failed)
    };
    let most = MAX_PREFERRED_NODES.min(state.nodes.len().saturating_sub(1));
    let mut nodes = BTreeSet::new();
    let tasks = services.iter().flat_map(|service| state.tasks_of(*service));

    // Nodes report images by digest.
    let reported = state
        .nodes
        .values()
        .take_while(|_| image.contains('@'))
        .filter(|node| node.description.has_image(image))
        .map(|node| node.id);

    for node in tasks.filter(has).filter_map(|task| task.node).chain(reported) {
        nodes.insert(node);
        if nodes.len() > most {
            return BTreeSet::new();
        }
    }
    nodes
}
