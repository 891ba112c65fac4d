//! Adds the Compose projects of the connected node to the state of a swarm, whose managers do not have them (ADR 85).

use std::sync::Arc;

use api::client::Connection;
use model::Task;
use tokio::sync::watch;

use super::snapshot::Snapshot;
use super::watcher;

/// Publishes combined snapshots until all receivers are dropped.
pub async fn run(connection: Connection, snapshots: watch::Sender<Arc<Snapshot>>) {
    let mut cluster = watcher::spawn(connection.clone());
    let mut projects: Option<watch::Receiver<Arc<Snapshot>>> = None;
    loop {
        tokio::select! {
            () = snapshots.closed() => return,
            Ok(()) = cluster.changed() => {}
            Some(()) = async { projects.as_mut()?.changed().await.ok() } => {}
        }

        let mut snapshot = cluster.borrow_and_update().clone();
        if snapshot.is_swarm && snapshot.loaded {
            let projects = projects.get_or_insert_with(|| watcher::spawn(connection.for_projects()));
            let projects = projects.borrow_and_update().clone();
            // A page would briefly report that a project does not exist.
            if projects.is_connecting() {
                continue;
            }
            add(Arc::make_mut(&mut snapshot), &projects);
        } else {
            projects = None;
        }
        snapshots.send_replace(snapshot);
    }
}

/// Adds the services, tasks and certificates of `projects`, whose manager may know the node by another ID.
fn add(snapshot: &mut Snapshot, projects: &Snapshot) {
    let node = snapshot.local_node;
    snapshot.now = snapshot.now.max(projects.now);

    for service in projects.services().filter(|service| service.spec.belongs_to_node()) {
        for task in projects.tasks_of(service.id) {
            let waiting = projects.waiting(task.id).map(str::to_owned);
            snapshot.state.put_task(Task { node: task.node.and(node), ..task.clone() }, waiting);
        }
        let mut service = service.clone();
        service.spec.placement.node = node;
        snapshot.state.put_service(service);
    }
    for (host, status) in projects.certificates.iter() {
        Arc::make_mut(&mut snapshot.certificates).entry(host.clone()).or_insert_with(|| status.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::test_fixture::{cluster, node_id, running_task, service};

    #[test]
    fn tasks_of_projects_appear_on_the_connected_node() {
        let mut projects = Snapshot::default();
        let mut app = service(9);
        let task = running_task(9, 7);
        app.spec.placement.node = task.node;
        projects.state.put_service(app);
        projects.state.put_task(task.clone(), None);

        let mut snapshot = cluster();
        add(&mut snapshot, &projects);

        assert!(snapshot.tasks_on(node_id(1)).any(|it| it.id == task.id));
        assert_eq!(snapshot.find_service("web9").unwrap().spec.placement.node, Some(node_id(1)));
    }
}
