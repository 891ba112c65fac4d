//! A cached copy of the cluster state. One watch for each manager keeps it current, however many pages are open.

mod projects;
mod snapshot;
mod status;
#[cfg(test)]
pub mod test_fixture;
mod watcher;

use std::sync::Arc;

use api::client::Connection;
use tokio::sync::watch;

pub use snapshot::Snapshot;
#[cfg(test)]
pub use status::ConnectionStatus;

/// A handle to the cache. The watch ends when the last handle and subscription are dropped.
#[derive(Clone)]
pub struct Cluster {
    snapshots: watch::Receiver<Arc<Snapshot>>,
}

impl Cluster {
    /// Starts watching the cluster, and reconnects after any failure.
    pub fn spawn(connection: Connection) -> Self {
        let (sender, snapshots) = watch::channel(Arc::default());
        tokio::spawn(projects::run(connection, sender));
        Self { snapshots }
    }

    /// Returns the latest snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshots.borrow().clone()
    }

    /// Returns a receiver that is notified of every change, and every few seconds as [`Snapshot::now`] advances.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshots.clone()
    }
}
