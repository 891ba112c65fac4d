//! Converts swarm nodes to the output of `node inspect`.

use model::NodeState;

use super::fields::{generic_resources, meta};
use crate::types::{
    EngineDescription, ManagerStatus, Node, NodeDescription, NodeSpec, NodeStatus, Platform, PluginDescription,
    ResourceObject,
};

/// Builds the output of `node inspect`. `leader` is the ID of the Raft leader, and `unreachable` lists the IDs of the
/// managers that the leader cannot reach. `nodes` lists all nodes of the cluster.
pub fn node(node: &model::Node, nodes: &[model::Node], leader: &str, unreachable: &[String]) -> Node {
    let id = node.id.to_string();
    let is_leader = id == leader;
    let is_reachable = is_leader || !unreachable.contains(&id);
    Node {
        id,
        meta: meta(&node.meta),
        spec: NodeSpec {
            name: node.spec.name.clone(),
            labels: node.spec.labels.clone(),
            role: node.spec.role.as_str().into(),
            availability: node.spec.availability.as_str().into(),
        },
        description: description(&node.description),
        status: NodeStatus {
            state: node_state(node).into(),
            addr: node.address.clone(),
            conditions: node.conditions(nodes).names(),
        },
        manager_status: node.manager.as_ref().map(|manager| ManagerStatus {
            reachability: if is_reachable { "reachable" } else { "unreachable" }.into(),
            addr: manager.address.clone(),
            leader: is_leader,
        }),
    }
}

/// Returns `unknown`, `ready` or `down`.
pub fn node_state(node: &model::Node) -> &'static str {
    match node.shown_state() {
        NodeState::Unknown => "unknown",
        NodeState::Ready => "ready",
        NodeState::Down => "down",
    }
}

fn description(description: &model::NodeDescription) -> NodeDescription {
    NodeDescription {
        hostname: description.hostname.clone(),
        platform: Platform { architecture: description.architecture.clone(), os: description.os.clone() },
        resources: ResourceObject {
            nano_cpus: Some(description.nano_cpus),
            memory_bytes: Some(description.memory),
            generic_resources: generic_resources(&description.generic),
        },
        engine: EngineDescription {
            engine_version: description.engine_version.clone(),
            labels: description.labels.clone(),
            plugins: description
                .volume_plugins
                .iter()
                .map(|name| PluginDescription { kind: "Volume".into(), name: name.clone() })
                .collect(),
        },
        tls_info: Default::default(),
        volumes: description.volumes.iter().cloned().collect(),
    }
}
