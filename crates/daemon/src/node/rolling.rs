//! The checks that a node makes before and after it restarts in a rolling upgrade.

use std::time::{Duration, Instant};

use agent::managers::SessionStatus;
use api::client::{Connection, status_message};
use api::daemon::GetUpgradeStatusRequest;
use model::{Node, NodeRole};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::ClusterNode;
use crate::error::internal;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time allowed for a manager to reach the leader and to catch up with it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The time allowed for a node to become healthy. It is less than the trampoline allows for a trial.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a new binary must stay healthy. For three seconds, the leader still counts the old daemon's responses.
const STABLE_TIME: Duration = Duration::from_secs(4);

impl ClusterNode {
    /// Checks that the agent has a session, and that a manager replicates the leader's log.
    pub async fn check_health(&self) -> Result<(), Status> {
        let membership = self.membership().ok_or_else(|| Status::failed_precondition("it is not in a cluster"))?;
        if *self.locked.borrow() {
            return Err(Status::failed_precondition("its manager is locked; run `orca swarm unlock` on it"));
        }

        let SessionStatus { view, error, .. } = self.status.borrow().clone();
        if view.is_none() || error.is_some() {
            let reason = error.as_deref().unwrap_or("none has responded");
            return Err(Status::unavailable(format!("it has no session with a manager: {reason}")));
        }
        if membership.role == NodeRole::Worker {
            return Ok(());
        }

        let checked = timeout(CATCH_UP_TIMEOUT, self.check_replication()).await;
        checked.map_err(|_| Status::unavailable("its manager has not caught up with a leader"))?
    }

    async fn check_replication(&self) -> Result<(), Status> {
        let manager = self.manager().await.ok_or_else(|| Status::unavailable("its manager is not running"))?;
        let cluster = self.connect_to_own_manager().await?.control.cluster().await?;
        if cluster.unreachable.contains(&self.node_id().to_string()) {
            return Err(Status::unavailable("the leader cannot reach its manager"));
        }

        while manager.store().snapshot().version < cluster.version {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the node has been healthy for [`STABLE_TIME`]. After a timeout, returns the problem.
    pub async fn wait_until_rejoined(&self) -> Result<(), String> {
        let start = Instant::now();
        let mut healthy_since = None;
        loop {
            let now = Instant::now();
            match self.check_health().await {
                Ok(()) => {
                    if now.duration_since(*healthy_since.get_or_insert(now)) >= STABLE_TIME {
                        return Ok(());
                    }
                }
                Err(status) if start.elapsed() >= HEALTH_TIMEOUT => return Err(status_message(&status)),
                Err(_) => healthy_since = None,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// On a manager, checks that every other manager is healthy and is not upgrading.
    ///
    /// This node must already report its own upgrade. Of two managers that check concurrently, at least one sees the
    /// other's upgrade and refuses.
    pub async fn check_other_managers(&self) -> Result<(), Status> {
        if self.membership().is_none_or(|membership| membership.role == NodeRole::Worker) {
            return Ok(());
        }

        let mut client = self.connect_to_own_manager().await?;
        for node in client.control.nodes().await? {
            if node.manager.is_some() && node.id != self.node_id() {
                let peer = client.for_node(node.id.to_string().parse().map_err(internal)?);
                check_manager(peer, &node).await?;
            }
        }
        Ok(())
    }

    async fn connect_to_own_manager(&self) -> Result<Connection, Status> {
        Ok(Connection::new(api::client::connect_unix(&self.socket).await.map_err(internal)?, false))
    }

    /// Returns what the running managers of this node have applied: that of the cluster, and that of its projects.
    pub async fn logs(&self) -> Vec<manager::raft::store::Published> {
        let running = self.running.lock().await;
        running.manager.as_deref().into_iter().chain(&running.projects).map(|it| it.store().published()).collect()
    }

    /// Returns the unlock key that the manager had when [`shutdown`](Self::shutdown) stopped it.
    pub async fn last_unlock_key(&self) -> Option<String> {
        self.running.lock().await.unlock_key.as_ref().map(ToString::to_string)
    }
}

async fn check_manager(mut peer: Connection, node: &Node) -> Result<(), Status> {
    let start = Instant::now();
    let problem = loop {
        let reply = timeout(HEALTH_TIMEOUT, peer.daemon.get_upgrade_status(GetUpgradeStatusRequest {})).await;
        let problem = match reply {
            Ok(Ok(status)) if status.get_ref().in_progress => break "another upgrade is in progress".to_owned(),
            Ok(Ok(status)) if status.get_ref().problem.is_empty() => return Ok(()),
            Ok(Ok(status)) => status.into_inner().problem,
            Ok(Err(status)) => status_message(&status),
            Err(_) => "it does not respond".to_owned(),
        };
        if start.elapsed() >= HEALTH_TIMEOUT {
            break problem;
        }
        sleep(POLL_INTERVAL).await;
    };

    let name = &node.description.hostname;
    Err(Status::failed_precondition(format!("a restart would risk the quorum because of manager {name}: {problem}")))
}
