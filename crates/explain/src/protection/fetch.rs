//! Reads what a [`Report`](super::Report) needs, for a client that does not watch the cluster.

use std::sync::Arc;

use api::backup::Selector;
use api::client::Connection;
use api::control::{ListServicesRequest, ListTasksRequest};
use api::daemon::GetDaemonRequest;
use client::Result;
use client::cluster_volumes::ClusterVolumes;

use super::Selection;
use crate::snapshot::Snapshot;

/// Returns the nodes, the selected services of the cluster and of the connected node's projects, and all copies.
///
/// # Errors
/// Fails on a worker, whose backups only the managers know.
pub async fn fetch(client: &mut Connection, selection: Selection<'_>) -> Result<Snapshot> {
    let mut snapshot = fetch_services(client, selection).await?;
    client.control.nodes().await?.into_iter().for_each(|node| snapshot.state.put_node(node));
    fetch_copies(client, &mut snapshot).await?;

    let caller = client.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner().caller;
    snapshot.is_scoped = caller.is_some_and(|caller| !caller.stacks.is_empty());
    if !snapshot.is_scoped && client.is_in_swarm().await? {
        snapshot.local_node = client.local_node().await?.parse().ok();
        snapshot.add_projects(&fetch_services(&mut client.for_projects(), selection).await?);
    }
    Ok(snapshot)
}

/// Adds the standbys, the backups and their targets to `snapshot`, and sets its time to that of the managers.
///
/// # Errors
/// Fails if a request fails.
pub async fn fetch_copies(client: &mut Connection, snapshot: &mut Snapshot) -> Result<()> {
    let volumes = ClusterVolumes::fetch_for(client, Vec::new()).await?;
    snapshot.now = volumes.now;
    volumes.standbys.into_iter().for_each(|standby| snapshot.state.put_standby(standby));

    for repository in client::backups::list(client, Selector::default()).await? {
        snapshot.state.put_repository(repository.summary());
    }
    let targets = client::backups::targets(client).await?;
    snapshot.backup_targets = Arc::new(targets.into_iter().map(|target| (target.name.clone(), target)).collect());
    Ok(())
}

async fn fetch_services(client: &mut Connection, selection: Selection<'_>) -> Result<Snapshot> {
    let mut snapshot = Snapshot::default();
    let mut selected = Vec::new();
    for service in client.control.services(ListServicesRequest::default()).await? {
        selected.extend(selection.may_include(&service).then(|| service.id.to_string()));
        snapshot.state.put_service(service);
    }

    if !selected.is_empty() {
        let mut list = client.control.tasks(ListTasksRequest { services: selected, ..Default::default() }).await?;
        for task in list.tasks {
            let waiting = list.waiting.remove(&task.id.to_string());
            snapshot.state.put_task(task, waiting);
        }
    }
    Ok(snapshot)
}
