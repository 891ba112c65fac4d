//! Reports the backup policies of the node's Compose projects to the swarm, whose leader runs the backups.

use std::sync::Arc;

use manager::raft::store::Store;
use model::{NodeDescription, ProjectBackup};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Keeps the policies in the node's description up to date.
pub(super) struct PolicyReporter {
    description: watch::Sender<NodeDescription>,
    task: JoinHandle<()>,
}

impl PolicyReporter {
    /// Publishes the policies in the project manager's `store`, now and after each change.
    pub fn start(store: Arc<Store>, description: watch::Sender<NodeDescription>) -> Self {
        let mut changes = store.watch();
        // A first session without the policies would look as if they had been removed.
        publish(&description, store.snapshot().project_backups());

        let published = description.clone();
        let task = tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                publish(&published, store.snapshot().project_backups());
            }
        });
        Self { description, task }
    }

    /// Releases the store, and withdraws the policies.
    pub async fn stop(self) {
        self.task.abort();
        let _ = self.task.await;
        publish(&self.description, Vec::new());
    }
}

fn publish(description: &watch::Sender<NodeDescription>, policies: Vec<ProjectBackup>) {
    description.send_if_modified(|description| {
        let has_changed = description.project_backups != policies;
        description.project_backups = policies;
        has_changed
    });
}
