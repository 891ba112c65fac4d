//! Describes a node's membership in a swarm, and stops or resets a node.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::client::Connection;
use api::control::ListServicesRequest;
use api::daemon::StopRequest;
use api::node::{ListContainersRequest, ResetRequest};
use api::swarm::GetSwarmRequest;
use docker_types::convert;
use docker_types::types::SwarmInfo;
use model::AlertChange;
use tonic::{Code, Status};

use crate::error::{Error, Result};

/// How long services may take to stop before their containers are killed. A `pre_stop` hook may never finish.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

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

/// Stops a node's containers and its daemon, and removes nothing. Returns what did not stop properly.
///
/// # Errors
/// Fails if the request is denied or the connection is lost. A stop that has begun continues.
pub async fn stop(client: &mut Connection) -> Result<Vec<String>> {
    Ok(client.daemon.stop(StopRequest {}).await?.into_inner().failures)
}

/// Removes all of Orca's data from a node and stops its daemon. Returns what could not be removed.
///
/// The node must have left its swarm, or the swarm's services are removed too.
pub async fn reset(client: &mut Connection) -> Result<Vec<String>> {
    forget_targets(client).await?;
    remove_services(client).await?;
    Ok(client.node.reset(ResetRequest {}).await?.into_inner().left_behind)
}

/// Forgets the alert and backup targets, so that the emptied state is neither reported nor saved. Deletes no backup.
async fn forget_targets(client: &mut Connection) -> Result<()> {
    let alerts = crate::alerts::list(client).await?;
    for name in alerts.targets.keys() {
        crate::alerts::change(client, AlertChange::RemoveTarget(name.clone())).await?;
    }

    for target in crate::backups::targets(client).await? {
        crate::backups::remove_target(client, target.name, true).await?;
    }
    Ok(())
}

/// Removes all services and waits until they are gone. This must happen first, or the manager would recreate the
/// containers that the reset removes.
async fn remove_services(client: &mut Connection) -> Result<()> {
    let started = Instant::now();
    loop {
        let services = client.control.services(ListServicesRequest::default()).await?;
        if services.is_empty() {
            return Ok(());
        }

        let mut stacks = BTreeSet::new();
        for service in services.into_iter().filter(|service| !service.removing) {
            match service.spec.stack {
                Some(member) => _ = stacks.insert(member.stack),
                None => match crate::services::remove(client, &service).await {
                    // The service is already gone, or the next round removes it.
                    Err(Error::Lookup(_)) => {}
                    Err(Error::Request(status)) if matches!(status.code(), Code::Aborted | Code::NotFound) => {}
                    removed => removed?,
                },
            }
        }

        for stack in stacks {
            crate::services::remove_stack(client, &stack, Vec::new()).await?;
        }

        if started.elapsed() >= STOP_TIMEOUT {
            let running = client.node.containers(ListContainersRequest::default()).await?;
            crate::containers::kill_all(client, running.into_iter().map(|container| container.id).collect()).await?;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
