//! `WatchCluster`: streams the cluster state and then its changes. A message is built only when the client is ready for
//! it, so a slow client gets fewer updates, and holds at most one old version of the state.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::control::ClusterUpdate;
use futures::Stream;
use model::access::ReadScope;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::blocking;
use super::cluster_diff::ClusterDiff;
use crate::leader::NodeMonitor;
use crate::raft::store::Store;
use crate::server::pacing::Account;
use crate::state::State;

/// The stream of updates sent to a client.
pub type ClusterStream = Pin<Box<dyn Stream<Item = Result<ClusterUpdate, Status>> + Send>>;

/// Minimum interval between two updates.
const COALESCE_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum interval between two updates. The reachability of managers and the delays before rescheduling change without
/// a log entry, and clients treat silence as a lost connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader may take to confirm its quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

struct Watcher {
    store: Arc<Store>,
    nodes: Arc<NodeMonitor>,
    changes: Receiver<u64>,
    diff: ClusterDiff,
    scope: ReadScope,
    account: Account,
    updated_at: Option<Instant>,
}

/// Streams updates for as long as this manager leads a quorum.
pub fn watch(store: Arc<Store>, nodes: Arc<NodeMonitor>, scope: ReadScope, account: Account) -> ClusterStream {
    let watcher = Watcher {
        changes: store.watch(),
        store,
        nodes,
        scope,
        account,
        diff: ClusterDiff::default(),
        updated_at: None,
    };
    Box::pin(futures::stream::try_unfold(watcher, |mut watcher| async move {
        let next = watcher.next().await;
        next.map(|update| Some((update, watcher)))
    }))
}

impl Watcher {
    async fn next(&mut self) -> Result<ClusterUpdate, Status> {
        if self.diff.is_sent() {
            self.wait().await?;
            self.changes.mark_unchanged();
            let state = self.store.snapshot();
            let nodes = self.nodes.clone();
            let mut diff = std::mem::take(&mut self.diff);
            let scope = self.scope.clone();
            let advance = move || {
                let state = diff.view(state, &scope);
                advance_to(&mut diff, state, &nodes);
                diff
            };

            self.diff = blocking::run(self.account.clone(), advance).await?;
            self.updated_at = Some(Instant::now());
        } else {
            // A large update must not delay heartbeats that run on the same thread.
            tokio::task::yield_now().await;
        }

        Ok(next_message(&mut self.diff, &self.store))
    }

    /// Waits until the next update is due. Fails if this manager's state may be stale.
    async fn wait(&mut self) -> Result<(), Status> {
        let Some(updated_at) = self.updated_at else { return Ok(()) };
        tokio::select! {
            _ = self.changes.changed() => sleep_until(updated_at + COALESCE_INTERVAL).await,
            () = sleep_until(updated_at + HEARTBEAT_INTERVAL) => {}
            () = self.store.stopped() => {}
        }
        let raft = self.store.raft();
        let leads = self.store.is_leader()
            && (raft.is_confirmed() || timeout(QUORUM_TIMEOUT, raft.confirm_leadership()).await.unwrap_or(false));
        if leads { Ok(()) } else { Err(Status::unavailable("this manager is no longer the leader")) }
    }
}

/// Produces the messages of `WatchCluster` on demand, from this manager's copy of the state. It needs no quorum.
pub struct ClusterReader {
    store: Arc<Store>,
    nodes: Arc<NodeMonitor>,
    diff: ClusterDiff,
}

impl ClusterReader {
    pub(crate) fn new(store: Arc<Store>, nodes: Arc<NodeMonitor>) -> Self {
        Self { store, nodes, diff: ClusterDiff::default() }
    }

    /// Returns the next part of what has changed. It may run the scheduler, so call it on a thread that may block.
    pub fn read(&mut self) -> ClusterUpdate {
        if self.diff.is_sent() {
            advance_to(&mut self.diff, self.store.snapshot(), &self.nodes);
        }
        next_message(&mut self.diff, &self.store)
    }
}

fn advance_to(diff: &mut ClusterDiff, state: Arc<State>, nodes: &NodeMonitor) {
    let delays = nodes.orphan_delays(&state);
    diff.advance(state, delays.into_iter().map(|(task, delay)| (task, delay.to_string())).collect());
}

fn next_message(diff: &mut ClusterDiff, store: &Store) -> ClusterUpdate {
    ClusterUpdate {
        leader: store.node().to_string(),
        unreachable: store.unreachable().iter().map(ToString::to_string).collect(),
        ..diff.next_message()
    }
}
