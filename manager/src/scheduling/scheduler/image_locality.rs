//! Image locality: infers from task and node reports which nodes have an image.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, Task, TaskState};

use crate::state::State;

/// Maximum number of nodes to prefer because they have an image. If more nodes have the image, a copy is always nearby,
/// so no node is preferred.
const MAX_PREFERRED_NODES: usize = 64;

/// The nodes that have each image. They are computed on first use.
#[derive(Debug, Default)]
pub struct ImageLocality(BTreeMap<String, BTreeSet<NodeId>>);

impl ImageLocality {
    /// Returns the nodes that have `image`: nodes that recently reported it, and nodes where a task with this image has
    /// progressed past pulling it. Returns an empty set if all nodes, or more than `MAX_PREFERRED_NODES`, have the
    /// image. The result is cached, because many services may share an image.
    pub fn nodes_with_image(&mut self, state: &State, image: &str) -> BTreeSet<NodeId> {
        self.0.entry(image.to_owned()).or_insert_with(|| find_nodes(state, image)).clone()
    }
}

fn find_nodes(state: &State, image: &str) -> BTreeSet<NodeId> {
    use TaskState::{Complete, Failed, Ready, Running, Shutdown, Starting};
    let has = |task: &&Task| {
        task.spec.container.image == image
            && matches!(task.status.state, Ready | Starting | Running | Complete | Shutdown | Failed)
    };
    if state.services_with_image(image).next().is_none() {
        return BTreeSet::new();
    }

    let most = MAX_PREFERRED_NODES.min(state.nodes.len().saturating_sub(1));
    let mut nodes = BTreeSet::new();
    let tasks = state.services_with_image(image).flat_map(|service| state.tasks_of(service.id));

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
