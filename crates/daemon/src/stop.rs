//! Runs `orca system stop` in the daemon's main loop, so that it does not depend on its client.

use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::node::ClusterNode;
use crate::sd_notify;

/// How long the transfer of leadership may take. A role change can hold the lock on the manager.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often systemd is asked for more time, and for how much.
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
const EXTENSION: Duration = Duration::from_secs(60);

/// The stop of the node, which any number of clients may request.
#[derive(Default)]
pub struct NodeStop {
    requested: Notify,
    /// What did not stop properly, once the stop has finished.
    failures: watch::Sender<Option<Vec<String>>>,
}

impl NodeStop {
    /// Requests the stop, waits for it, and returns what did not stop properly.
    pub async fn request(&self) -> Vec<String> {
        self.requested.notify_one();
        let _ = self.failures.subscribe().wait_for(Option::is_some).await;
        self.failures.borrow().clone().unwrap_or_default()
    }

    /// Waits for the first request.
    pub async fn requested(&self) {
        self.requested.notified().await;
    }

    /// Stops the node and answers the requests. Its manager keeps voting meanwhile, because the quorum may need it.
    pub async fn run(&self, node: &agent::Node, cluster: &ClusterNode) {
        tracing::info!("stopping the node and its containers");
        let extending = tokio::spawn(extend_timeout());

        // The transfer ends the session for a moment.
        let has_session = cluster.has_session();
        let step_down = async {
            if let Some(manager) = cluster.manager().await {
                manager.store().raft().step_down().await;
            }
        };
        let _ = tokio::time::timeout(STEP_DOWN_TIMEOUT, step_down).await;

        let failures = agent::shutdown::stop_node(node, has_session).await;
        for failure in &failures {
            tracing::warn!("{failure}");
        }

        extending.abort();
        self.failures.send_replace(Some(failures));
    }
}

async fn extend_timeout() {
    loop {
        sd_notify::extend_timeout(EXTENSION);
        tokio::time::sleep(EXTEND_INTERVAL).await;
    }
}
