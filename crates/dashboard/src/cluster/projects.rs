//! Adds the Compose projects of the connected node to the state of a swarm, whose managers do not have them.

use std::sync::Arc;

use api::client::Connection;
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
            Arc::make_mut(&mut snapshot).add_projects(&projects);
        } else {
            projects = None;
        }
        snapshots.send_replace(snapshot);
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
        snapshot.add_projects(&projects);

        assert!(snapshot.tasks_on(node_id(1)).any(|it| it.id == task.id));
        assert_eq!(snapshot.find_service("web9").unwrap().spec.placement.node, Some(node_id(1)));
    }
}
