//! The Swarm section of `orca info`.

use std::time::Duration;

use api::control::GetClusterRequest;
use api::swarm::GetSwarmRequest;
use docker_api::convert;
use docker_api::types::SwarmInfo;
use serde_json::Value as Json;
use tonic::Status;

use crate::client::Client;
use crate::error::Result;

/// The timeout for fetching the node count from the managers. If the cluster has no leader, the managers would
/// otherwise keep retrying the request.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Builds the `Swarm` object of Docker's `info` output.
pub async fn describe(client: &mut Client) -> Result<SwarmInfo> {
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let mut info = convert::swarm_info(&swarm);
    if !info.control_available {
        return Ok(info);
    }
    // Without a leader the request cannot be served, but the node's local information is still useful.
    let no_leader =
        "the cluster has no leader: more than half of the managers must be running and able to reach each other";
    let response = tokio::time::timeout(CLUSTER_TIMEOUT, client.control.get_cluster(GetClusterRequest {})).await;
    match response.unwrap_or_else(|_| Err(Status::unavailable(no_leader))) {
        Ok(reply) => convert::add_cluster(&mut info, &swarm.cluster, &reply.into_inner().nodes),
        Err(status) if info.error.is_empty() => info.error = status.message().into(),
        Err(_) => {}
    }
    Ok(info)
}

/// Prints the Swarm section in human-readable form.
pub fn render_text(swarm: &Json, line: &mut impl FnMut(&str, String)) {
    let text = |key: &str| match &swarm[key] {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    line(" Swarm: ", text("LocalNodeState"));
    if swarm["LocalNodeState"] == "inactive" {
        return;
    }
    if swarm["LocalNodeState"] == "locked" {
        line("  Unlock With: ", "orca swarm unlock".into());
    }
    line("  NodeID: ", text("NodeID"));
    if swarm["Error"] != "" {
        line("  Error: ", text("Error"));
    }
    line("  Is Manager: ", text("ControlAvailable"));
    if let Some(id) = swarm.pointer("/Cluster/ID").and_then(Json::as_str) {
        line("  ClusterID: ", id.to_owned());
        line("  Managers: ", text("Managers"));
        line("  Nodes: ", text("Nodes"));
    }
    line("  Node Address: ", text("NodeAddr"));
    line("  Manager Addresses:", String::new());
    for address in swarm["RemoteManagers"].as_array().into_iter().flatten() {
        line("   ", address["Addr"].as_str().unwrap_or_default().to_owned());
    }
}
