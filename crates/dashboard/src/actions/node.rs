//! Drains and activates nodes.

use api::control::ListClusterVolumesRequest;
use model::{Availability, Node, NodeId, NodeSpec};

use super::operation::Operation;
use super::proposal::{Proposal, revision};
use crate::app::App;
use crate::error::{ApiError, Result};

/// The nodes of the cluster.
pub struct Nodes(Vec<Node>);

impl Nodes {
    /// Reads the nodes from the managers. The snapshot may lag behind them.
    pub async fn fetch(app: &App) -> Result<Self> {
        let nodes = app.client().control.cluster_with_all_nodes().await?.nodes;
        Ok(Self(nodes.into_iter().map(Node::try_from).collect::<Result<_, api::Error>>()?))
    }

    pub fn get(&self, id: NodeId) -> Result<&Node> {
        self.0.iter().find(|node| node.id == id).ok_or_else(|| ApiError::not_found(format!("no such node: {id}")))
    }

    /// Returns the node's name for a command line, or its ID if the CLI would take the name for something else.
    pub fn argument(&self, node: &Node) -> String {
        let name = node.name();
        let is_unique = docker_types::select::node(&self.0, &name).is_ok_and(|found| found.id == node.id);
        let is_plain = name != "self" && model::check_object_name("node", &name).is_ok();
        if is_unique && is_plain { name } else { node.id.to_string() }
    }
}

fn set_availability(node: &Node, availability: Availability, command: &[&str]) -> Proposal {
    let request = client::swarm::node_request(node, NodeSpec { availability, ..node.spec.clone() });
    Proposal::new(format!("Node {}", node.name()), revision(&node.spec), Operation::UpdateNode(request), command)
}

pub async fn drain(app: &App, id: NodeId) -> Result<Proposal> {
    let nodes = Nodes::fetch(app).await?;
    let node = nodes.get(id)?;
    let volumes = app.client().control.list_cluster_volumes(ListClusterVolumesRequest {}).await?.into_inner().volumes;
    let id = id.to_string();
    let used =
        Vec::from_iter(volumes.iter().filter(|it| it.node == id && !it.users.is_empty()).map(|it| it.name.as_str()));
    let advice = "To keep their tasks running, move them first, or add `--move-volumes` to the command.";
    Ok(set_availability(node, Availability::Drain, &["node", "drain", &nodes.argument(node)])
        .note("The node accepts no new tasks, and its tasks move to other nodes.")
        .note("Standalone containers and projects from `orca up` keep running.")
        .note_if(!used.is_empty(), format!("These volumes stay on the node: {}. {advice}", used.join(", "))))
}

pub async fn activate(app: &App, id: NodeId) -> Result<Proposal> {
    let nodes = Nodes::fetch(app).await?;
    let node = nodes.get(id)?;
    let rebalances = app.cluster.snapshot().cluster.as_ref().is_some_and(|cluster| cluster.spec.rebalance);
    Ok(set_availability(
        node,
        Availability::Active,
        &["node", "update", "--availability", "active", &nodes.argument(node)],
    )
    .note("The node accepts tasks again.")
    .note_if(!rebalances, "Running tasks stay on their nodes. `orca service rebalance` spreads them."))
}
