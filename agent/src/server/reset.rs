//! The `Reset` RPC, which returns the node to its initial state.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::node as wire;
use futures::future::join_all;
use model::ContainerId;
use tonic::Status;

use super::{NodeService, blocking};
use crate::containers::ContainerManager;
use crate::node::Node;
use crate::pods::Sandbox;

/// Removes all pods, containers, logs, networks, volumes and images, then shuts down the daemon. Containers go first
/// because they use the other resources. Anything that cannot be removed is reported and does not stop the reset.
pub async fn reset(service: &NodeService, _: wire::ResetRequest) -> Result<wire::ResetResponse, Status> {
    let parts = service.parts.clone();
    // Run in a separate task, so that a client disconnect cannot leave the node half reset.
    let work = tokio::spawn(async move {
        // Stop accepting new containers, or the managers' tasks would be recreated.
        parts.node.containers.close();
        parts.node.proxy.reset().await;
        let mut left_behind = remove_pods(&parts.node).await;
        left_behind.extend(remove_containers(&parts.node.containers).await);
        let logs = parts.node.retained_logs.clone();
        let cleared = blocking("deleting logs", move || {
            logs.clear();
            Ok(())
        });
        left_behind.extend(cleared.await.err().map(|error| format!("logs: {error}")));
        let pruned = parts.node.containers.prune_networks(|_| true).await;
        left_behind.extend(pruned.err().map(|error| format!("networks: {error}")));
        left_behind.extend(parts.node.networks.teardown().await.err().map(|error| format!("networks: {error}")));
        left_behind.extend(remove_volumes(&parts.node).await);
        left_behind.extend(remove_images(parts.node.clone()).await);
        parts.shutdown.notify_one();
        left_behind
    });

    let left_behind = work.await.map_err(|_| Status::internal("the reset was interrupted; run it again"))?;
    Ok(wire::ResetResponse { left_behind })
}

async fn remove_pods(node: &Node) -> Vec<String> {
    let remove = async |sandbox: Arc<Sandbox>| {
        let error = node.pods.remove(&sandbox).await.err()?;
        Some(format!("pod {}: {error}", sandbox.record.spec.pod.name))
    };
    join_all(node.pods.sandboxes().into_iter().map(remove)).await.into_iter().flatten().collect()
}

async fn remove_containers(containers: &ContainerManager) -> Vec<String> {
    let remove = |id: ContainerId, name: String| async move {
        let error = containers.remove(id, true, true).await.err()?;
        // The container may have been auto-removed in the meantime.
        containers.get(id).ok()?;
        Some(format!("container {name}: {error}"))
    };
    let removals = containers.list().into_iter().map(|view| remove(view.id, view.name));
    join_all(removals).await.into_iter().flatten().collect()
}

async fn remove_volumes(node: &Node) -> Vec<String> {
    let mut left_behind = Vec::new();
    for volume in node.volumes.list() {
        if let Err(error) = node.containers.remove_volume(&volume.name, true).await {
            left_behind.push(format!("volume {}: {error}", volume.name));
        }
    }

    let volumes = node.volumes.clone();
    let discard = move || Ok(volumes.standby_ids().into_iter().try_for_each(|id| volumes.discard_standby(id))?);
    let discarded = crate::offload::blocking("deleting standby copies", discard).await;
    left_behind.extend(discarded.err().map(|error| format!("standby copies: {error}")));
    left_behind
}

async fn remove_images(node: Arc<Node>) -> Vec<String> {
    let done = blocking("removing images", move || {
        let store = &node.images;
        let mut left_behind = Vec::new();
        for summary in store.list()? {
            if let Err(error) = store.remove(&summary.id.to_string(), true, || node.containers.image_users()) {
                left_behind.push(format!("image {}: {error}", summary.id));
            }
        }
        store.prune_cache(|_| true)?;
        store.remove_cache_mounts()?;
        store.collect_garbage(&BTreeSet::new())?;
        Ok(left_behind)
    });
    done.await.unwrap_or_else(|error| vec![format!("images: {error}")])
}
