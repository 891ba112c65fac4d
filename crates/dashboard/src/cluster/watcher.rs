//! Follows `WatchCluster`, and finds out what is wrong when the stream breaks.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::client::Connection;
use api::control::{ClusterUpdate, WatchClusterRequest};
use api::swarm::{GetSwarmRequest, GetSwarmResponse};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use super::snapshot::Snapshot;
use super::status::{ConnectionState, ConnectionStatus};

/// How often the time advances if nothing changes.
const TICK: Duration = Duration::from_secs(5);
/// How long the daemon may be silent. The leader sends a message every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long opening the watch may take before the page says that there is no leader.
const ELECTION_DELAY: Duration = Duration::from_secs(3);
/// How long a manager may take to give up waiting for a leader, and to find out which managers are missing.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between attempts doubles within these bounds.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

struct Watcher {
    connection: Connection,
    snapshots: watch::Sender<Arc<Snapshot>>,
}

/// Publishes snapshots until all receivers are dropped.
pub fn spawn(connection: Connection) -> watch::Receiver<Arc<Snapshot>> {
    let (sender, snapshots) = watch::channel(Arc::default());
    tokio::spawn(run(connection, sender));
    snapshots
}

async fn run(connection: Connection, snapshots: watch::Sender<Arc<Snapshot>>) {
    let watcher = Watcher { connection, snapshots };
    tokio::select! {
        () = watcher.snapshots.closed() => {}
        () = watcher.stay_connected() => {}
        () = watcher.tick() => {}
    }
}

impl Watcher {
    fn publish(&self, change: impl FnOnce(&mut Snapshot)) {
        self.snapshots.send_modify(|snapshot| {
            let snapshot = Arc::make_mut(snapshot);
            snapshot.set_time(client::clock::now());
            change(snapshot);
        });
    }

    fn state(&self) -> ConnectionState {
        self.snapshots.borrow().status.state
    }

    async fn tick(&self) {
        loop {
            sleep(TICK).await;
            if self.state() == ConnectionState::Connected {
                // `stay_connected` reports failures, and advances the time during an outage.
                let _ = self.refresh_local_node().await;
            }
        }
    }

    async fn stay_connected(&self) {
        let mut delay = RETRY_MIN;
        loop {
            delay = match self.attempt().await {
                Ok(()) => RETRY_MIN,
                Err(status) => {
                    self.publish(|snapshot| snapshot.disconnected(status));
                    (delay * 2).min(RETRY_MAX)
                }
            };
            sleep(delay).await;
        }
    }

    /// Opens a watch and follows it until it breaks. A stream breaks in the same way whether the daemon or the leader
    /// behind it has failed, so it is the next attempt that returns the cause.
    async fn attempt(&self) -> Result<(), ConnectionStatus> {
        let swarm = self.refresh_local_node().await.map_err(|error| ConnectionStatus::from_daemon_error(&error))?;
        let updates = self.open().await.map_err(|error| ConnectionStatus::from_watch_error(&error, &swarm))?;
        self.follow(updates).await.map_err(|error| ConnectionStatus::from_daemon_error(&error))
    }

    async fn refresh_local_node(&self) -> Result<GetSwarmResponse, Status> {
        let mut client = self.connection.swarm.clone();
        let swarm = within(SILENCE_TIMEOUT, client.get_swarm(GetSwarmRequest {})).await?.into_inner();
        self.publish(|snapshot| {
            (snapshot.local_node, snapshot.is_swarm) = (swarm.node.parse().ok(), !swarm.cluster.is_empty());
            snapshot.local_error.clone_from(&swarm.error);
        });
        Ok(swarm)
    }

    async fn open(&self) -> Result<Streaming<ClusterUpdate>, Status> {
        let mut client = self.connection.control.clone();
        let mut opened = pin!(client.watch_cluster(WatchClusterRequest {}));
        if let Ok(response) = timeout(ELECTION_DELAY, &mut opened).await {
            return Ok(response?.into_inner());
        }
        // An earlier attempt may have found a more specific reason.
        if self.state() != ConnectionState::NoLeader {
            let status = ConnectionStatus::new(ConnectionState::NoLeader, "waiting for the managers to elect a leader");
            self.publish(|snapshot| snapshot.disconnected(status));
        }
        Ok(within(OPEN_TIMEOUT, opened).await?.into_inner())
    }

    /// Publishes each complete update. Fails if a message is invalid, or if the stream breaks before the first update.
    async fn follow(&self, mut updates: Streaming<ClusterUpdate>) -> Result<(), Status> {
        let mut current = Snapshot::default();
        let mut has_changed = false;
        let mut has_published = false;
        loop {
            let update = match within(SILENCE_TIMEOUT, updates.message()).await {
                Ok(Some(update)) => update,
                _ if has_published => return Ok(()),
                Ok(None) => return Err(Status::unavailable("the daemon closed the connection")),
                Err(error) => return Err(error),
            };

            let is_complete = !update.partial;
            has_changed |= current.apply(update)?;
            if is_complete && std::mem::take(&mut has_changed) {
                self.publish(|snapshot| snapshot.connected(current.clone()));
                has_published = true;
            }
        }
    }
}

async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let silent = |_| Status::unavailable(format!("no response within {} seconds", limit.as_secs()));
    timeout(limit, request).await.map_err(silent)?
}
