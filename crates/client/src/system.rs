//! Describes a node's membership in a swarm.

use std::time::Duration;

use api::client::Connection;
use api::swarm::GetSwarmRequest;
use docker_types::convert;
use docker_types::types::SwarmInfo;
use tonic::{Code, Status};

/// The timeout for fetching the node count from the managers. If the cluster has no leader, the managers would
/// otherwise keep retrying the request.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Builds the `Swarm` object of Docker's `info` output.
pub async fn swarm_info(client: &mut Connection) -> Result<SwarmInfo, Status> {
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let mut info = convert::swarm_info(&swarm);
    if !info.control_available {
        return Ok(info);
    }

    // Without a leader the request cannot be served, but the node's local information is still useful.
    let no_leader =
        "the cluster has no leader: more than half of the managers must be running and able to reach each other";
    let response = tokio::time::timeout(CLUSTER_TIMEOUT, client.control.cluster_with_all_nodes()).await;
    match response.unwrap_or_else(|_| Err(Status::unavailable(no_leader))) {
        Ok(reply) => convert::add_cluster(&mut info, reply),
        Err(status) if info.error.is_empty() && status.code() != Code::PermissionDenied => {
            info.error = status.message().into()
        }
        Err(_) => {}
    }
    Ok(info)
}
